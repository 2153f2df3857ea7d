"""Ranges of a run's one data order (capability `ranges`). Mirrors `src/exchange/protocol/ranges.ts`.

The unit is the batch of one optimizer step. Step k of an island's round trains on batch k of its ranges.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

# Pairs of the first batch and the number of batches.
Ranges = tuple[tuple[int, int], ...]


def join_ranges(ranges: Iterable[Sequence[int]]) -> Ranges:
    """The same batches in the same order, with adjacent ranges joined, so that equal lists compare equal."""
    joined: list[tuple[int, int]] = []
    for first, count in ranges:
        if joined and sum(joined[-1]) == first:
            joined[-1] = (joined[-1][0], joined[-1][1] + count)
        elif count > 0:
            joined.append((first, count))
    return tuple(joined)


def count_batches(ranges: Ranges) -> int:
    return sum(count for _, count in ranges)


def slice_ranges(ranges: Ranges, start: int, stop: int | None = None) -> Ranges:
    """The batches from index `start` up to index `stop`, like a slice of their list."""
    sliced = []
    index = 0
    for first, count in ranges:
        begin, end = max(0, start - index), count if stop is None else min(count, stop - index)
        if begin < end:
            sliced.append((first + begin, end - begin))
        index += count
    return tuple(sliced)
