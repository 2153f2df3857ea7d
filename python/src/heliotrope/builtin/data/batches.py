"""Samples and collates batches, identically to `src/data/batches.ts` and `examples.ts`.

A batch depends only on the data's length, the seed and the batch index. A run can therefore resume at any
step, and upcoming batches can be prefetched.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from heliotrope.builtin.data.permutation import Indices, Order, block_shuffle, concatenate_orders, permutation
from heliotrope.builtin.data.seeded_random import integers, random_words
from heliotrope.protocol.ranges import Ranges

Numbers = NDArray[Any]
# (offset, length) of a row in the flat array.
Span = tuple[int, int]

# Bit that masks a token in the loss, as for prompt tokens.
MASKED = 0x8000_0000
# Length of the contiguous blocks in which a long text is shuffled (see `chapters`).
_STRETCH_TOKENS = 2**20


@dataclass(frozen=True)
class Batch:
    # Token ids [rows, context], or features [rows, …].
    inputs: Numbers
    # Next token at each position, class labels [rows], or regression targets [rows, n].
    targets: Numbers
    # Loss weight per target: 0 for padding and prompts.
    weights: NDArray[np.float32]
    # Number of preference pairs. Rows 2i and 2i + 1 are chosen and rejected; later rows are padding.
    pairs: int | None = None


class Store(Protocol):
    """A flat array, in memory or downloaded piece by piece."""

    def read(self, spans: Sequence[Span]) -> list[Numbers]: ...

    def load_ahead(self, spans: Sequence[Span]) -> bool:
        """Start prefetching. Returns whether there is room to prefetch more."""
        ...


class InMemory:
    def __init__(self, numbers: Numbers) -> None:
        self._numbers = numbers

    def read(self, spans: Sequence[Span]) -> list[Numbers]:
        return [self._numbers[begin : begin + count] for begin, count in spans]

    def load_ahead(self, spans: Sequence[Span]) -> bool:
        return False


class AssignedBatches(Protocol):
    """Batches that are downloaded along the assigned ranges."""

    def read(self, upcoming: Ranges) -> Batch | None:
        """The first of these batches, while the others are prefetched. None if pieces are the better way."""
        ...


class Batches:
    """Random access to batches by index.

    :param examples: the rows, records or packed sequences in one epoch; None for a stream
    :param leased: another way to the same batches, for an island that knows which it will read
    """

    # Number of batches to prefetch.
    _AHEAD = 32

    def __init__(
        self,
        store: Store,
        spans: Callable[[int], Sequence[Span]],
        pack: Callable[[Sequence[Numbers]], Batch],
        examples: int | None = None,
        leased: AssignedBatches | None = None,
    ) -> None:
        self.examples = examples
        self._assigned = leased
        self._store = store
        self._spans = spans
        self._pack = pack
        self._next_prefetch = 0

    def first_of(self, upcoming: Ranges) -> Batch:
        """The next batch of the assigned ranges."""
        return (self._assigned.read(upcoming) if self._assigned else None) or self[upcoming[0][0]]

    def __getitem__(self, number: int) -> Batch:
        rows = self._store.read(self._spans(number))
        if not number < self._next_prefetch <= number + self._AHEAD + 1:
            self._next_prefetch = number + 1
        while self._next_prefetch <= number + self._AHEAD and self._store.load_ahead(
            self._spans(self._next_prefetch)
        ):
            self._next_prefetch += 1
        return self._pack(rows)


def seed_of(seed: int, island: str) -> int:
    """Per-island seed for batches and dropout masks. It differs even between islands that share a shard."""
    return int.from_bytes(hashlib.sha256(f"{seed} {island}".encode()).digest()[:4], "little")


def island_seed(job: Mapping[str, Any], island: str) -> int:
    """The island's seed in this run. It is the same for all islands that share one data order."""
    outer = job.get("outer", {})
    hands_over = outer.get("handOver") is True and job["islands"] == 1
    is_shared = hands_over or outer.get("dataAssignment") == "ranges"
    return seed_of(job["seed"], "island-1" if is_shared else island)


def window_spans(length: int, context: int, rows: int, seed: int) -> Callable[[int], list[Span]]:
    """Sample `rows` windows per batch from packed text.

    Each epoch starts at a new offset, splits the text into non-overlapping windows, and shuffles them.

    :param length: number of tokens, at least `context + 1`
    """
    windows = max(1, (length - context) // context)
    slack = length - windows * context
    stretch = _stretch(context)

    @lru_cache(maxsize=2)
    def order_of(epoch: int) -> Order:
        offset = int(integers(random_words(1, seed, epoch), min(context, slack))[0])
        order = block_shuffle(windows, stretch, seed, epoch)
        return lambda places: offset + order(places) * context

    order = concatenate_orders(windows, order_of)
    return lambda batch: [(begin, context + 1) for begin in order(_rows_of(batch, rows)).tolist()]


def document_spans(
    starts: Indices, length: int, context: int, rows: int, seed: int, pairs: bool = False
) -> Callable[[int], list[Span]]:
    """Sample one document per row, truncated to the context length.

    :param starts: start offset of each document; the last one ends at `length`
    :param pairs: whether consecutive documents are preference pairs; `rows` then counts pairs
    """
    count = len(starts) // 2 if pairs else len(starts)
    stretch = _stretch(length / count)
    order = concatenate_orders(count, lambda epoch: block_shuffle(count, stretch, seed, epoch))
    return lambda batch: _documents(starts, length, context, order(_rows_of(batch, rows)), pairs)


def example_spans(count: int, size: int, rows: int, seed: int) -> Callable[[int], list[Span]]:
    """Sample examples of `size` values each, reshuffled every epoch."""
    order = concatenate_orders(count, lambda epoch: permutation(count, seed, epoch))
    return lambda batch: [(size * place, size) for place in order(_rows_of(batch, rows)).tolist()]


def held_out_windows(length: int, context: int, most_tokens: int) -> list[Span]:
    """Evaluation windows, spread evenly if the text is longer than `most_tokens`."""
    windows = (length - 1) // context
    count = max(1, min(windows, most_tokens // context))
    return [(i * windows // count * context, context + 1) for i in range(count)]


def held_out_documents(
    starts: Indices, length: int, context: int, most_tokens: int, pairs: bool = False
) -> list[Span]:
    records = len(starts) // 2 if pairs else len(starts)
    count = max(1, min(records, most_tokens // context))
    return _documents(starts, length, context, np.arange(count) * records // count, pairs)


def held_out_examples(count: int, size: int, most: int) -> list[Span]:
    chosen = max(1, min(count, most))
    return [(i * count // chosen * size, size) for i in range(chosen)]


def pack_text(rows: Sequence[Numbers], count: int, context: int) -> Batch:
    """Build inputs and next-token targets, padded to [count, context]. The padding is masked."""
    inputs = np.zeros((count, context), np.uint32)
    targets = np.full((count, context), MASKED, np.uint32)
    for number, tokens in enumerate(rows):
        length = max(0, len(tokens) - 1)
        inputs[number, :length] = tokens[:length]
        targets[number, :length] = tokens[1:]
    ids = [(tokens & (MASKED - 1)).astype(np.int64) for tokens in (inputs, targets)]
    return Batch(ids[0], ids[1], (targets < MASKED).astype(np.float32))


def pack_pairs(rows: Sequence[Numbers], count: int, context: int) -> Batch:
    """Like `pack_text`. A pair is left out if truncation has removed all of an answer."""
    answered = [bool((row[1:] < MASKED).any()) for row in rows]
    kept = [row for i, row in enumerate(rows) if answered[i] and answered[i ^ 1]]
    return replace(pack_text(kept, count, context), pairs=len(kept) // 2)


def _documents(starts: Indices, length: int, context: int, places: Indices, pairs: bool) -> list[Span]:
    if pairs:
        places = (2 * places[:, None] + np.arange(2)).ravel()
    ends = np.append(starts[1:], length)
    counts = np.minimum(context + 1, ends[places] - starts[places])
    return list(zip(starts[places].tolist(), counts.tolist(), strict=True))


def _rows_of(batch: int, rows: int) -> Indices:
    return np.arange(batch * rows, (batch + 1) * rows)


def _stretch(tokens: float) -> int:
    return max(1, math.floor(_STRETCH_TOKENS / tokens + 0.5))
