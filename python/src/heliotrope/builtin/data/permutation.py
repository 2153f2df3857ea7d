"""Stateless shuffles that need no memory, identical to `src/data/permutation.ts`."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import reduce
from typing import Any

import numpy as np
from numpy.typing import NDArray

Indices = NDArray[np.int64]
# Maps positions in the shuffled order to indices in the data.
Order = Callable[[Indices], Indices]

_ROUNDS = 6
# Contiguous blocks per chapter.
_STRETCHES = 16
_WORD = 2**32 - 1


def permutation(count: int, *seeds: int) -> Order:
    """A pseudorandom permutation of 0 … count - 1 with random access, so any position resumes at once.

    It is a Feistel network over the next power of four, with cycle walking (Black and Rogaway 2002).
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

    def order(places: Indices) -> Indices:
        values = once(places.astype(np.uint64))
        while (outside := values >= count).any():
            values[outside] = once(values[outside])
        return values.astype(np.int64)

    return order


def block_shuffle(count: int, stretch: int, *seeds: int) -> Order:
    """A block shuffle for data that does not fit in memory.

    The order is a series of chapters. Each chapter is 16 randomly drawn blocks of `stretch` consecutive
    items, shuffled together. Data of at most one chapter is shuffled as a whole.
    """
    whole = count // stretch
    if whole <= _STRETCHES:
        return permutation(count, *seeds)
    drawn = permutation(whole, *seeds)
    length = _STRETCHES * stretch

    def order_of(chapter: int) -> Order:
        begin = chapter * length
        inside = permutation(min(length, count - begin), *seeds, chapter + 1)

        def order(places: Indices) -> Indices:
            found = begin + inside(places)
            number, rest = np.divmod(found, stretch)
            # The final partial block stays in place.
            return np.where(number < whole, drawn(np.minimum(number, whole - 1)) * stretch + rest, found)

        return order

    return concatenate_orders(length, order_of)


def concatenate_orders(length: int, order_of: Callable[[int], Order]) -> Order:
    """Concatenate orders of `length` positions each; the n-th is `order_of(n)`."""

    def order(places: Indices) -> Indices:
        numbers, inside = np.divmod(places, length)
        found = np.empty_like(places)
        for number in np.unique(numbers):
            here = numbers == number
            found[here] = order_of(int(number))(inside[here])
        return found

    return order


def _mix(hashed: int, value: Any) -> Any:
    """The MurmurHash3 finalizer. `value` is an integer below 2³², or an array of them."""
    h = ((value ^ hashed) * 0x85EBCA6B) & _WORD
    h = ((h ^ (h >> 13)) * 0xC2B2AE35) & _WORD
    h = h ^ (h >> 16)
    return (((h ^ (h >> 15)) * 0x27D4EB2F) & _WORD) ^ hashed
