"""A seeded random number generator that matches `src/util/random.ts` bit for bit."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

# Generator steps that mix each seed into the state.
_MIXING = 12


def random_words(count: int, *seeds: int | NDArray[np.int64]) -> NDArray[np.uint32]:
    """The first `count` 32-bit outputs of sfc32 (Chris Doty-Humphrey's Small Fast Counter, PractRand).

    Array seeds run many generators in parallel.

    :returns: `[count, …]`, with the broadcast shape of the seeds
    """
    columns = np.broadcast_arrays(*(np.atleast_1d(np.asarray(seed, np.int64)) for seed in seeds))
    a, b, c, counter = (
        np.full(columns[0].shape, x, np.uint32) for x in (0x9E3779B9, 0x243F6A88, 0xB7E15162, 1)
    )

    def advance() -> NDArray[np.uint32]:
        nonlocal a, b, c, counter
        word = a + b + counter
        counter = counter + np.uint32(1)
        a = b ^ (b >> np.uint32(9))
        b = c + (c << np.uint32(3))
        c = ((c << np.uint32(21)) | (c >> np.uint32(11))) + word
        return word

    for seed in columns:
        a = a ^ (seed & 0xFFFFFFFF).astype(np.uint32)
        b = b ^ (seed >> 32).astype(np.uint32)
        for _ in range(_MIXING):
            advance()
    words = np.empty((count, *columns[0].shape), np.uint32)
    for place in range(count):
        words[place] = advance()
    return words if any(np.ndim(seed) for seed in seeds) else words[:, 0]


def integers(words: NDArray[np.uint32], below: int) -> NDArray[np.int64]:
    """Map each 32-bit word to an integer in [0, below)."""
    return np.floor(words / 2.0**32 * below).astype(np.int64)
