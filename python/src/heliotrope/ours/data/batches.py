"""Which rows of an island's data a batch has, and how they become one: the same batches as
`src/data/batches.ts` and `examples.ts` draw.

A batch is a function of the data's length, the seed and the batch's number alone. So a run resumes at any
step, and what the next steps read is known before.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from heliotrope.ours.data.permutation import Order, Places, chapters, one_after_another, permutation
from heliotrope.ours.seeded_random import integers, random_words

Numbers = NDArray[Any]
# Where a row begins among all numbers, and how many it has.
Span = tuple[int, int]

# Marks a token that is no target of the loss, as those of a prompt.
MASKED = 0x8000_0000
# Tokens that stay in one chapter of a long text.
_STRETCH_TOKENS = 2**20


@dataclass(frozen=True)
class Batch:
    # Token ids [rows, context], or features [rows, …].
    inputs: Numbers
    # The next token at each place, classes [rows], or numbers to predict [rows, n].
    targets: Numbers
    # Of each target: 0 leaves it out (padding, a prompt).
    weights: NDArray[np.float32]


class Store(Protocol):
    """Numbers end to end: in memory, or delivered piece by piece."""

    def read(self, spans: Sequence[Span]) -> list[Numbers]: ...

    def load_ahead(self, spans: Sequence[Span]) -> bool:
        """Begins to load what will be read. Says whether there is room for more of it."""
        ...


class InMemory:
    def __init__(self, numbers: Numbers) -> None:
        self._numbers = numbers

    def read(self, spans: Sequence[Span]) -> list[Numbers]:
        return [self._numbers[begin : begin + count] for begin, count in spans]

    def load_ahead(self, spans: Sequence[Span]) -> bool:
        return False


class Batches:
    """Batches by their number, from 0 on."""

    # Batches whose numbers are loaded before they are needed.
    _AHEAD = 32

    def __init__(
        self, store: Store, spans: Callable[[int], Sequence[Span]], pack: Callable[[Sequence[Numbers]], Batch]
    ) -> None:
        self._store = store
        self._spans = spans
        self._pack = pack
        self._looked = 0

    def __getitem__(self, number: int) -> Batch:
        rows = self._store.read(self._spans(number))
        if not number < self._looked <= number + self._AHEAD + 1:
            self._looked = number + 1
        while self._looked <= number + self._AHEAD and self._store.load_ahead(self._spans(self._looked)):
            self._looked += 1
        return self._pack(rows)


def seed_of(seed: int, island: str) -> int:
    """What an island draws its batches and dropout masks by: its own, also where several have one shard."""
    return int.from_bytes(hashlib.sha256(f"{seed} {island}".encode()).digest()[:4], "little")


def window_spans(length: int, context: int, rows: int, seed: int) -> Callable[[int], list[Span]]:
    """Windows of a text whose documents are joined, `rows` a batch.

    Each epoch starts at another offset, cuts the text into windows that do not overlap and visits them in a
    new order.

    :param length: tokens of the text, at least `context + 1`
    """
    windows = max(1, (length - context) // context)
    slack = length - windows * context
    stretch = _stretch(context)

    @lru_cache(maxsize=2)
    def order_of(epoch: int) -> Order:
        offset = int(integers(random_words(1, seed, epoch), min(context, slack))[0])
        order = chapters(windows, stretch, seed, epoch)
        return lambda places: offset + order(places) * context

    order = one_after_another(windows, order_of)
    return lambda batch: [(begin, context + 1) for begin in order(_rows_of(batch, rows)).tolist()]


def document_spans(
    starts: Places, length: int, context: int, rows: int, seed: int
) -> Callable[[int], list[Span]]:
    """Whole documents, one a row, cut to the context.

    :param starts: where each document begins; the last one ends with the text
    """
    stretch = _stretch(length / len(starts))
    order = one_after_another(len(starts), lambda epoch: chapters(len(starts), stretch, seed, epoch))
    return lambda batch: _documents(starts, length, context, order(_rows_of(batch, rows)))


def example_spans(count: int, size: int, rows: int, seed: int) -> Callable[[int], list[Span]]:
    """Examples of `size` numbers each, in epochs."""
    order = one_after_another(count, lambda epoch: permutation(count, seed, epoch))
    return lambda batch: [(size * place, size) for place in order(_rows_of(batch, rows)).tolist()]


def held_out_windows(length: int, context: int, most_tokens: int) -> list[Span]:
    """Spread over the whole text where it is longer than what is measured."""
    windows = (length - 1) // context
    count = max(1, min(windows, most_tokens // context))
    return [(i * windows // count * context, context + 1) for i in range(count)]


def held_out_documents(starts: Places, length: int, context: int, most_tokens: int) -> list[Span]:
    count = max(1, min(len(starts), most_tokens // context))
    return _documents(starts, length, context, np.arange(count) * len(starts) // count)


def held_out_examples(count: int, size: int, most: int) -> list[Span]:
    chosen = max(1, min(count, most))
    return [(i * count // chosen * size, size) for i in range(chosen)]


def pack_text(rows: Sequence[Numbers], count: int, context: int) -> Batch:
    """Inputs are a row's tokens without the last, targets those without the first. What fills up to `count`
    rows of the context is masked.
    """
    inputs = np.zeros((count, context), np.uint32)
    targets = np.full((count, context), MASKED, np.uint32)
    for number, tokens in enumerate(rows):
        length = max(0, len(tokens) - 1)
        inputs[number, :length] = tokens[:length]
        targets[number, :length] = tokens[1:]
    ids = [(tokens & (MASKED - 1)).astype(np.int64) for tokens in (inputs, targets)]
    return Batch(ids[0], ids[1], (targets < MASKED).astype(np.float32))


def _documents(starts: Places, length: int, context: int, places: Places) -> list[Span]:
    ends = np.append(starts[1:], length)
    counts = np.minimum(context + 1, ends[places] - starts[places])
    return list(zip(starts[places].tolist(), counts.tolist(), strict=True))


def _rows_of(batch: int, rows: int) -> Places:
    return np.arange(batch * rows, (batch + 1) * rows)


def _stretch(tokens: float) -> int:
    return max(1, math.floor(_STRETCH_TOKENS / tokens + 0.5))
