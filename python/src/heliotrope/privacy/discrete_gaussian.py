"""Samples integers with P(x) ∝ exp(−x² / 2σ²), using integer arithmetic only.

Floating-point noise leaks the value that it hides (Mironov, CCS 2012). The method is algorithm D of Karney,
Sampling exactly from the normal distribution, ACM TOMS 2016, run on arrays of independent candidates.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from heliotrope.privacy.keys import Random

Integers = npt.NDArray[np.int64]
Flags = npt.NDArray[np.bool_]


class DiscreteGaussian:
    def __init__(self, random: Random) -> None:
        self._random = random

    def sample(self, deviation: int, count: int) -> Integers:
        """`deviation` is σ, an integer from 1 to 2³¹."""
        found = np.empty(0, np.int64)
        while found.size < count:
            # About half of the candidates are accepted.
            found = np.concatenate([found, self._accepted(deviation, 2 * (count - found.size) + 16)])
        return found[:count]

    def _accepted(self, deviation: int, candidates: int) -> Integers:
        # |x| = k σ + j. Draw k with P ∝ exp(−k² / 2), then j uniformly, and accept with the remaining factor.
        k, running = np.zeros(candidates, np.int64), np.arange(candidates)
        while (running := running[self._exp_half(running.size)]).size > 0:
            k[running] += 1
        is_kept, trials = np.ones(candidates, np.bool_), k * (k - 1)
        running, done = np.flatnonzero(trials), 0
        while running.size > 0:
            is_kept[running] = passed = self._exp_half(running.size)
            done += 1
            running = running[passed & (trials[running] > done)]
        k = k[is_kept]
        j, is_negative = self._below(deviation, k.size), self._below(2, k.size) == 0
        is_kept = ~(is_negative & (k == 0) & (j == 0))
        running, done = np.flatnonzero(is_kept), 0
        while running.size > 0:
            is_kept[running] = passed = self._exp_fraction(k[running], j[running], deviation)
            done += 1
            running = running[passed & (k[running] >= done)]
        size = k * deviation + j
        accepted: Integers = np.where(is_negative, -size, size)[is_kept]
        return accepted

    def _exp_half(self, count: int) -> Flags:
        """True with probability exp(−½): the parity of a run of ever rarer events (von Neumann's method)."""
        result: Flags = self._below(2, count) != 0
        running, step = np.flatnonzero(~result), 2
        while (running := running[self._below(2 * step, running.size) == 0]).size > 0:
            step += 1
            result[running] = step % 2 == 1
        return result

    def _exp_fraction(self, k: Integers, j: Integers, deviation: int) -> Flags:
        """True with probability exp(−x (2k + x) / (2k + 2)) for x = j / σ, by the same method."""
        result, running, step = np.ones(k.size, np.bool_), np.arange(k.size), 1
        while running.size > 0:
            running = running[self._below(step * deviation, running.size) < j[running]]
            part, limit = self._below(2 * k[running] + 2, running.size), 2 * k[running]
            is_below_x = self._below(deviation, running.size) < j[running]
            running = running[(part < limit) | ((part == limit) & is_below_x)]
            step += 1
            result[running] = step % 2 == 1
        return result

    def _below(self, end: int | Integers, count: int) -> Integers:
        """Uniform from 0 to `end` − 1. Draws above the last multiple of `end` are redrawn to avoid bias."""
        if isinstance(end, int) and end in (2, 4, 8):
            return (np.frombuffer(self._random(count), np.uint8) & (end - 1)).astype(np.int64)
        draws = (np.frombuffer(self._random(8 * count), "<u8") >> np.uint64(2)).view(np.int64)
        result: Integers = draws % end
        biased = np.flatnonzero(draws - result > 2**62 - end)
        if biased.size > 0:
            result[biased] = self._below(end if isinstance(end, int) else end[biased], biased.size)
        return result
