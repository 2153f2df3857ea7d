"""Content hashes of payloads: SHA-256 over the SHA-256 digests of their pieces.

A payload can be hashed as it arrives, and a relay can verify each piece.
"""

import hashlib
from typing import Final

PIECE_BYTES: Final = 1024 * 1024
"""Piece size. The last piece of a payload may be shorter."""

SHORT_PIECE_BYTES: Final = 16 * 1024
"""On a slow link, a piece is sent in parts whose size is a multiple of this."""

HASH_PATTERN: Final = "[0-9a-f]{64}"
"""A SHA-256 in hexadecimal digits."""

Bytes = bytes | bytearray | memoryview


class PieceHasher:
    """Hashes a payload incrementally. Its state is 32 bytes per piece, cheap to keep for resuming."""

    def __init__(self) -> None:
        self._digests = bytearray()
        self._piece = hashlib.sha256()
        self._piece_bytes = 0

    def add(self, part: Bytes) -> None:
        """Add a piece, or a part that does not cross a piece boundary."""
        self._piece.update(part)
        self._piece_bytes += len(part)
        if self._piece_bytes == PIECE_BYTES:
            self._close()

    def end(self) -> str:
        if self._piece_bytes > 0:
            self._close()
        return hashlib.sha256(self._digests).hexdigest()

    def _close(self) -> None:
        self._digests += self._piece.digest()
        self._piece, self._piece_bytes = hashlib.sha256(), 0


def piece_digests(payload: Bytes) -> bytes:
    """The digests of a payload's pieces. Those of its parts can be joined if the parts are whole pieces."""
    whole = memoryview(payload).cast("B")
    pieces = (whole[begin : begin + PIECE_BYTES] for begin in range(0, len(whole), PIECE_BYTES))
    return b"".join(hashlib.sha256(piece).digest() for piece in pieces)


def hash_of_digests(digests: bytes) -> str:
    return hashlib.sha256(digests).hexdigest()


def content_hash(payload: Bytes) -> str:
    """Hash a complete payload. An empty payload has no pieces."""
    return hash_of_digests(piece_digests(payload))
