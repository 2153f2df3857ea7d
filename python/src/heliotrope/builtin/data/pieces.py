"""Downloads pieces of delivered data in parallel, verifies them, and caches them in memory up to a limit."""

from __future__ import annotations

import hashlib
import threading
import zlib
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial

from heliotrope.builtin.data.port import DataPort
from heliotrope.builtin.data.workers import Workers
from heliotrope.errors import HelioError

# Maximum size of a piece, uncompressed and with gzip's overhead.
PIECE_BYTES = 128 * 1024
_MAX_PACKED_BYTES = PIECE_BYTES + 1024
# Streamed text has no hashes: its blocks are requested by this prefix and a number, and gzip checks them.
BLOCKS = "blocks/"
# The per-host connection limit of browsers.
_CONNECTIONS = 6
# Maximum queued prefetches. Pieces that a batch needs now are all requested at once.
_MAX_PREFETCHES = 32
# Downloads of a corrupt piece before giving up.
_MAX_ATTEMPTS = 3


@dataclass(frozen=True)
class Wanted:
    # SHA-256 of a piece, or the path of a block.
    hash: str
    # Uncompressed bytes.
    size: int


class Pieces:
    def __init__(self, port: DataPort, memory_bytes: int) -> None:
        self._port = port
        self._memory_bytes = memory_bytes
        self._workers = Workers(_CONNECTIONS, "heliotrope-data")
        self._lock = threading.Lock()
        # In LRU order, most recent last.
        self._known: OrderedDict[Wanted, Future[bytes]] = OrderedDict()
        self._bytes = 0

    def get(self, wanted: Sequence[Wanted]) -> list[bytes]:
        """Blocks until all pieces have arrived, and returns their content."""
        content = [future.result() for future in [self._load(piece) for piece in wanted]]
        with self._lock:
            while self._bytes > self._memory_bytes:
                self._bytes -= self._known.popitem(last=False)[0].size
        return content

    def load_ahead(self, wanted: Sequence[Wanted]) -> bool:
        for piece in wanted:
            self._load(piece)
        return self._workers.waiting < _MAX_PREFETCHES and self._bytes < self._memory_bytes

    def can_hold(self, size: int) -> bool:
        """Whether data of this many bytes fit in the cache."""
        return size <= self._memory_bytes

    def download[T](self, path: str, max_bytes: int, parse: Callable[[bytes], T | None]) -> Future[T]:
        """Starts a download that is not cached. `parse` returns None for malformed content."""

        def fetch() -> T:
            for _ in range(_MAX_ATTEMPTS):
                content = _unpacked(self._port.ask(path, 2 * max_bytes + 1024), max_bytes)
                if content is not None and (parsed := parse(content)) is not None:
                    return parsed
            raise HelioError(
                "HELIO-4009",
                f"The data from the host are invalid: {path} arrived corrupt {_MAX_ATTEMPTS} times.",
                "A proxy may be changing the host's responses. Tell the host.",
            )

        return self._workers.submit(fetch)

    def close(self) -> None:
        self._workers.close()

    def _load(self, piece: Wanted) -> Future[bytes]:
        with self._lock:
            known = self._known.get(piece)
            if known is None:
                self._bytes += piece.size
            # A failed download is repeated when the piece is requested again.
            if known is None or (known.done() and known.exception() is not None):
                known = self._workers.submit(partial(self._fetch, piece))
                self._known[piece] = known
            self._known.move_to_end(piece)
            return known

    def _fetch(self, piece: Wanted) -> bytes:
        is_block = piece.hash.startswith(BLOCKS)
        path = piece.hash if is_block else f"pieces/{piece.hash}"
        for _ in range(_MAX_ATTEMPTS):
            packed = self._port.ask(path, max(_MAX_PACKED_BYTES, 2 * piece.size))
            content = _unpacked(packed, piece.size)
            if content is None or len(content) != piece.size:
                continue
            if is_block or hashlib.sha256(content).hexdigest() == piece.hash:
                return content
        raise HelioError(
            "HELIO-4009",
            f"Piece {piece.hash[:12]}… of the run's data failed its hash check {_MAX_ATTEMPTS} times.",
            "A proxy may be changing the host's responses. Tell the host.",
        )


def _unpacked(packed: bytes, max_bytes: int) -> bytes | None:
    """None for corrupt input or more than `max_bytes`. Stops early, which defuses decompression bombs."""
    unpacker = zlib.decompressobj(wbits=31)
    try:
        content = unpacker.decompress(packed, max_bytes + 1)
    except zlib.error:
        return None
    return content if unpacker.eof and len(content) <= max_bytes else None
