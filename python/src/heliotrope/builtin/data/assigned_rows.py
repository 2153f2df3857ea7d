"""Downloads only the rows of an island's assigned ranges, ahead of time.

Mirrors `row-buffer.ts`, `row-feeds.ts` and `read-ahead.ts` in `src/island/data/`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any

import numpy as np

from heliotrope.builtin.data.batches import Batch, Numbers
from heliotrope.builtin.data.pieces import BLOCKS, Pieces
from heliotrope.protocol.ranges import Ranges, count_batches

# The host's limits for one request.
_MAX_ROWS, _MAX_BYTES = 4_096, 256 * 1024
_LENGTH = np.dtype("<u4")
_CHUNKS_AHEAD = 16


@dataclass(frozen=True)
class Chunk:
    """Consecutive rows of the training order, from one request."""

    first: int
    end: int
    rows: Future[list[Numbers]]


# Starts the download that holds a row. The second argument is the first row that is not wanted.
Source = Callable[[int, int], Chunk]


def row_source(pieces: Pieces, seed: int, dtype: np.dtype[Any], min_length: int, max_length: int) -> Source:
    row_bytes = _LENGTH.itemsize + max_length * dtype.itemsize
    max_rows = max(1, min(_MAX_ROWS, _MAX_BYTES // row_bytes))

    def split(count: int, content: bytes) -> list[Numbers] | None:
        if len(content) < count * _LENGTH.itemsize:
            return None
        lengths = np.frombuffer(content, _LENGTH, count)
        is_whole = lengths.nbytes + int(lengths.sum()) * dtype.itemsize == len(content)
        if not (is_whole and min_length <= lengths.min() and lengths.max() <= max_length):
            return None
        return np.split(np.frombuffer(content[lengths.nbytes :], dtype), lengths.cumsum()[:-1])

    def start(row: int, end: int) -> Chunk:
        count = min(max_rows, end - row)
        rows = pieces.download(f"rows/{seed}/{row}/{count}", count * row_bytes, partial(split, count))
        return Chunk(row, row + count, rows)

    return start


def block_source(pieces: Pieces, dtype: np.dtype[Any], rows: int, row_tokens: int) -> Source:
    size = rows * row_tokens * dtype.itemsize

    def split(content: bytes) -> list[Numbers] | None:
        return np.split(np.frombuffer(content, dtype), rows) if len(content) == size else None

    def start(row: int, _: int) -> Chunk:
        number = row // rows
        return Chunk(number * rows, (number + 1) * rows, pieces.download(f"{BLOCKS}{number}", size, split))

    return start


class AssignedRows:
    """Batches from rows that the host has put in order. Not thread-safe.

    Rows are downloaded again in each epoch, but pieces are cached. The island therefore changes to pieces
    once it has been assigned an epoch's worth of steps, if its share of the rest is at least as many again.

    :param epoch_steps: infinite if the island cannot keep all pieces
    :param total_steps: of all islands together
    """

    def __init__(
        self,
        source: Source,
        rows_per_step: int,
        pack: Callable[[Sequence[Numbers]], Batch],
        epoch_steps: float = math.inf,
        total_steps: int = 0,
    ) -> None:
        self._source = source
        self._rows_per_step = rows_per_step
        self._pack = pack
        self._epoch_steps, self._total_steps = epoch_steps, total_steps
        # No two overlap, and the most recently wanted one is last.
        self._chunks: list[Chunk] = []
        self._read_steps = 0
        self._lowest, self._highest = math.inf, 0
        self._uses_pieces = False

    def read(self, upcoming: Ranges) -> Batch | None:
        self._uses_pieces = self._uses_pieces or self._repeats_data(upcoming)
        if self._uses_pieces:
            self._chunks.clear()
            return None
        self._read_steps += 1
        # A failed download is repeated. Used chunks stay a while, because a range is often assigned again.
        recent = self._chunks[-2 * _CHUNKS_AHEAD :]
        self._chunks = [each for each in recent if not (each.rows.done() and each.rows.exception())]
        first = upcoming[0][0] * self._rows_per_step
        end = first + self._rows_per_step
        covering = self._cover(upcoming)
        needed = [next(covering)]
        while needed[-1].end < end:
            needed.append(next(covering))
        # Taking a chunk starts its download.
        list(islice(covering, _CHUNKS_AHEAD))
        parts = (each.rows.result()[max(0, first - each.first) : end - each.first] for each in needed)
        return self._pack([row for part in parts for row in part])

    def _cover(self, steps: Ranges) -> Iterator[Chunk]:
        for first, count in steps:
            row, end = first * self._rows_per_step, (first + count) * self._rows_per_step
            while row < end:
                chunk = next((each for each in self._chunks if each.first <= row < each.end), None)
                if chunk is None:
                    later = [each.first for each in self._chunks if each.first > row]
                    chunk = self._source(row, min([end, *later]))
                self._chunks = [*(each for each in self._chunks if each is not chunk), chunk]
                yield chunk
                row = chunk.end

    def _repeats_data(self, upcoming: Ranges) -> bool:
        self._lowest = min(self._lowest, *(first for first, _ in upcoming))
        self._highest = max(self._highest, *(first + count for first, count in upcoming))
        assigned = count_batches(upcoming)
        share = min(1, (self._read_steps + assigned) / (self._highest - self._lowest))
        remaining = assigned + share * max(0, self._total_steps - self._highest)
        return min(self._read_steps + assigned, remaining) >= self._epoch_steps
