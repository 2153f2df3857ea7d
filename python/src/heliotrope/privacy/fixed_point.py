"""Encodes an update as 32-bit words modulo 2³², whose sum over all sites cannot overflow. Pure.

The last word is the site's weight, so the coordinator learns only the total weight. Mirrors `fixed-point.ts`
and `masked.ts` in `src/exchange/privacy/secure-sum`.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from heliotrope.privacy.discrete_gaussian import DiscreteGaussian
from heliotrope.privacy.keys import Random

Words = npt.NDArray[np.uint32]
Update = npt.NDArray[np.float32]

CHUNK: Final = 65_536
"""Values processed at a time, sized to fit the CPU cache."""

# Headroom for noise, in standard deviations.
_DEVIATIONS = 8
# With adaptive clipping, the fraction of a round's budget that the unclipped indicator spends.
_INDICATOR_SHARE = 0.05


@dataclass(frozen=True, slots=True)
class SiteNoise:
    """A run's `outer.differentialPrivacy`."""

    epsilon: float
    delta: float
    clip: float
    # Noise multiplier z: the standard deviation of a sum's noise, divided by `clip`.
    noise: float
    is_adaptive: bool = False


def to_words(update: Update, weight: float, range_: float, sites: int, headroom: float = 0.0) -> Words:
    """Encode round(weight · value / range · steps) for each finite value, then round(weight · steps).

    :param weight: from 0 to 1
    :param range_: values are clamped to ±`range_`
    :param headroom: extra capacity for noise, in multiples of `range_`
    """
    steps = weight * _steps_of(sites, headroom)
    words = np.empty(update.size + 1, np.int32)
    for start in range(0, update.size, CHUNK):
        values = update[start : start + CHUNK].astype(np.float64).clip(-range_, range_)
        # Halves round up, as with JavaScript's Math.round.
        words[start : start + values.size] = np.floor(values / range_ * steps + 0.5)
    words[-1] = math.floor(steps + 0.5)
    return words.view(np.uint32)


@dataclass(frozen=True, slots=True)
class ClippedUpdate:
    """An update before its noise, and this site's standard deviations of that noise in fixed-point steps."""

    words: Words
    deviation: int
    # For the last word; 0 without adaptive clipping.
    indicator_deviation: int


def clipped(update: Update, rule: SiteNoise, sites: int, min_sites: int, clip_scale: float) -> ClippedUpdate:
    """Clip an update's L2 norm and encode it with weight 1, as a weight would reveal the size of the data.

    :param clip_scale: the current clipping norm divided by the initial one; the update is divided by it
    """
    headroom = _DEVIATIONS * rule.noise * math.sqrt(max(1, sites / min_sites))
    steps = _steps_of(sites, headroom)
    norm = math.sqrt(np.einsum("i,i", update, update, dtype=np.float64)) / clip_scale
    # Stay just below the clipping norm, so that float32 rounding cannot exceed it.
    factor = (1.0 if norm == 0 else min(1.0, rule.clip * (1 - 1e-6) / norm)) / clip_scale
    scaled = np.multiply(update, factor, dtype=np.float64, out=np.empty_like(update))
    words = to_words(scaled, 1.0, rule.clip, sites, headroom)
    # Rounding can add half a step per element, which raises the sensitivity.
    sensitivity = steps + math.sqrt(update.size) / 2
    parts = math.sqrt(min_sites)
    if not rule.is_adaptive:
        return ClippedUpdate(words, math.ceil(rule.noise * sensitivity / parts), 0)
    # The last word says whether the update was within the norm (Andrew et al., arXiv 1905.03871, theorem 1).
    words.view(np.int32)[-1] = steps // 2 if norm <= rule.clip else -(steps // 2)
    of_update = rule.noise / math.sqrt(1 - _INDICATOR_SHARE)
    of_indicator = rule.noise / (2 * math.sqrt(_INDICATOR_SHARE))
    return ClippedUpdate(
        words, math.ceil(of_update * sensitivity / parts), math.ceil(of_indicator * steps / parts)
    )


def add_noise(update: ClippedUpdate, random: Random) -> Words:
    """Add this site's share of the noise in place. Any `minSites` sites together supply all of it.

    This is the distributed discrete Gaussian mechanism (Kairouz, Liu and Steinke, arXiv 2102.06387).
    """
    gaussian, values = DiscreteGaussian(random), update.words[:-1]
    for start in range(0, values.size, CHUNK):
        chunk = values[start : start + CHUNK]
        chunk += gaussian.sample(update.deviation, chunk.size).astype(np.uint32)
    if update.indicator_deviation > 0:
        update.words[-1:] += gaussian.sample(update.indicator_deviation, 1).astype(np.uint32)
    return update.words


def _steps_of(sites: int, headroom: float) -> int:
    """Fixed-point steps per range: the most for which the sum of all sites and their noise fits an int32."""
    return math.floor((2**31 - 1) / (sites + headroom))
