"""The pieces of which content hashes are made (`src/exchange/protocol/hash.ts`)."""

from __future__ import annotations

import hashlib
from typing import Final

PIECE_BYTES: Final = 1024 * 1024


def piece_digests(payload: memoryview) -> bytes:
    """The digests of a payload's pieces. Those of its parts can be joined if the parts are whole pieces."""
    whole = payload.cast("B")
    pieces = (whole[begin : begin + PIECE_BYTES] for begin in range(0, len(whole), PIECE_BYTES))
    return b"".join(hashlib.sha256(piece).digest() for piece in pieces)
