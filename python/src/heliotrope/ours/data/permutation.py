"""Shuffled orders that need no memory, the same as `src/data/permutation.ts` gives."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import reduce
from typing import Any

import numpy as np
from numpy.typing import NDArray

Places = NDArray[np.int64]
# Where each of some places of an order is found.
Order = Callable[[Places], Places]

_ROUNDS = 6
# Stretches of a chapter.
_STRETCHES = 16
_WORD = 2**32 - 1


def permutation(count: int, *seeds: int) -> Order:
    """A permutation of 0 … count - 1: a Feistel network over the next power of four, walked until it falls
    inside the range (cycle walking, Black and Rogaway 2002). So a shuffled data set of any size resumes at
    any place at once.
    """
    bits = max(1, math.ceil(math.log2(max(2, count)) / 2))
    half = 2**bits - 1
    keys = [reduce(_mix, seeds, number + 1) for number in range(_ROUNDS)]

    def once(values: NDArray[np.uint64]) -> NDArray[np.uint64]:
        left, right = values >> np.uint64(bits), values & np.uint64(half)
        for key in keys:
            left, right = right, (left ^ _mix(key, right)) & np.uint64(half)
        joined: NDArray[np.uint64] = (left << np.uint64(bits)) | right
        return joined

    def order(places: Places) -> Places:
        values = once(places.astype(np.uint64))
        while (outside := values >= count).any():
            values[outside] = once(values[outside])
        return values.astype(np.int64)

    return order


def chapters(count: int, stretch: int, *seeds: int) -> Order:
    """The same for a sequence that may be longer than what can be held: in chapters, one after the other.

    A chapter is sixteen stretches of `stretch` neighbours, drawn from all of the sequence, and its places are
    visited in random order. A sequence of no more than one chapter is shuffled as a whole.
    """
    whole = count // stretch
    if whole <= _STRETCHES:
        return permutation(count, *seeds)
    drawn = permutation(whole, *seeds)
    length = _STRETCHES * stretch

    def order_of(chapter: int) -> Order:
        begin = chapter * length
        inside = permutation(min(length, count - begin), *seeds, chapter + 1)

        def order(places: Places) -> Places:
            found = begin + inside(places)
            number, rest = np.divmod(found, stretch)
            # What is left of the sequence behind its last whole stretch stays there.
            return np.where(number < whole, drawn(np.minimum(number, whole - 1)) * stretch + rest, found)

        return order

    return one_after_another(length, order_of)


def one_after_another(length: int, order_of: Callable[[int], Order]) -> Order:
    """The order `order_of(n)` for the n-th `length` places."""

    def order(places: Places) -> Places:
        numbers, inside = np.divmod(places, length)
        found = np.empty_like(places)
        for number in np.unique(numbers):
            here = numbers == number
            found[here] = order_of(int(number))(inside[here])
        return found

    return order


def _mix(hashed: int, value: Any) -> Any:
    """The finalizer of MurmurHash3.

    :param value: whole numbers below 2³², one or an array of them
    """
    h = ((value ^ hashed) * 0x85EBCA6B) & _WORD
    h = ((h ^ (h >> 13)) * 0xC2B2AE35) & _WORD
    h = h ^ (h >> 16)
    return (((h ^ (h >> 15)) * 0x27D4EB2F) & _WORD) ^ hashed
