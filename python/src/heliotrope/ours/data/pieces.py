"""Pieces of delivered data: asked for by several threads, checked by their hash, and kept in memory within a
bound.
"""

from __future__ import annotations

import hashlib
import threading
import zlib
from collections import OrderedDict
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial

from heliotrope.errors import HelioError
from heliotrope.ours.data.port import DataPort
from heliotrope.ours.data.workers import Workers

# Bytes of a piece before it is packed, and what gzip may add.
PIECE_BYTES = 128 * 1024
_MOST_PACKED_BYTES = PIECE_BYTES + 1024
# Streamed text has no hashes: its blocks are requested by this prefix and a number, and gzip checks them.
BLOCKS = "blocks/"
# As many as a browser opens to one host.
_CONNECTIONS = 6
# Pieces that wait to be loaded before they are needed; those that are needed are asked for all at once.
_MOST_AHEAD = 32
# Times that a piece may come wrong before somebody is told.
_MOST_DAMAGED = 3


@dataclass(frozen=True)
class Wanted:
    # SHA-256 of a piece, or the path of a block.
    hash: str
    # What it has once it is unpacked.
    size: int


class Pieces:
    def __init__(self, port: DataPort, memory_bytes: int) -> None:
        self._port = port
        self._memory_bytes = memory_bytes
        self._workers = Workers(_CONNECTIONS, "heliotrope-data")
        self._lock = threading.Lock()
        # The one that was read last is last.
        self._known: OrderedDict[Wanted, Future[bytes]] = OrderedDict()
        self._bytes = 0

    def get(self, wanted: Sequence[Wanted]) -> list[bytes]:
        """What is in them, as soon as all have come."""
        content = [future.result() for future in [self._load(piece) for piece in wanted]]
        with self._lock:
            while self._bytes > self._memory_bytes:
                self._bytes -= self._known.popitem(last=False)[0].size
        return content

    def load_ahead(self, wanted: Sequence[Wanted]) -> bool:
        for piece in wanted:
            self._load(piece)
        return self._workers.waiting < _MOST_AHEAD and self._bytes < self._memory_bytes

    def close(self) -> None:
        self._workers.close()

    def _load(self, piece: Wanted) -> Future[bytes]:
        with self._lock:
            known = self._known.get(piece)
            if known is None:
                self._bytes += piece.size
            # What failed before is tried again by whoever needs it.
            if known is None or (known.done() and known.exception() is not None):
                known = self._workers.submit(partial(self._fetch, piece))
                self._known[piece] = known
            self._known.move_to_end(piece)
            return known

    def _fetch(self, piece: Wanted) -> bytes:
        is_block = piece.hash.startswith(BLOCKS)
        path = piece.hash if is_block else f"pieces/{piece.hash}"
        for _ in range(_MOST_DAMAGED):
            packed = self._port.ask(path, max(_MOST_PACKED_BYTES, 2 * piece.size))
            content = _unpacked(packed, piece.size)
            if content is not None and (is_block or hashlib.sha256(content).hexdigest() == piece.hash):
                return content
        raise HelioError(
            "HELIO-4009",
            f"Piece {piece.hash[:12]}… of the run's data came {_MOST_DAMAGED} times with another content "
            "than its hash says.",
            "Something between this machine and the host changes what it sends: tell the host.",
        )


def _unpacked(packed: bytes, size: int) -> bytes | None:
    """No more than was promised is unpacked, however much a few bytes could become."""
    try:
        content = zlib.decompressobj(wbits=31).decompress(packed, size + 1)
    except zlib.error:
        return None
    return content if len(content) == size else None
