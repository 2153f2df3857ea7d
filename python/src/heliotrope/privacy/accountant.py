"""Upper bounds on ε for Gaussian mechanisms, by Rényi differential privacy (RDP). Pure."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

import numpy as np

_ORDERS = (*range(2, 64), 96, 128, 192, 256, 512, 1024)


class NoisySteps(NamedTuple):
    """Repetitions of a Gaussian mechanism on a Poisson sample, in the format of Opacus's history."""

    # Noise multiplier: the standard deviation divided by the sensitivity.
    noise: float
    # Probability with which an example is sampled.
    rate: float
    steps: int


def epsilon_of_rounds(noise: float, delta: float, rounds: int) -> float:
    """Site-level ε after `rounds` sums.

    Equals `epsilonOf` in `src/exchange/privacy/differential/accountant.ts`.
    """
    return _epsilon_of_zcdp(rounds / (2 * noise * noise), delta)


def epsilon_of(done: Iterable[NoisySteps], delta: float) -> float:
    """ε of all the mechanisms together."""
    steps: Counter[tuple[float, float]] = Counter()
    for each in done:
        if each.steps > 0 and each.rate > 0:
            steps[each.noise, each.rate] += each.steps
    unsampled = _epsilon_of_zcdp(sum(count / (2 * noise**2) for (noise, _), count in steps.items()), delta)
    sampled = (
        _converted(sum(count * _rdp(*kind, order) for kind, count in steps.items()), order, delta)
        for order in _ORDERS
    )
    return max(0.0, min(unsampled, *sampled))


def epsilon_text(epsilon: float) -> str:
    """ε with two decimals, rounded up so that it is never understated."""
    return f"{math.ceil(100 * epsilon - 1e-9) / 100:.2f}"


def _converted(rdp: float, order: float, delta: float) -> float:
    """From RDP to (ε, δ): Canonne, Kamath and Steinke, arXiv 2004.00010, proposition 12."""
    return rdp + math.log((order - 1) / order) - math.log(delta * order) / (order - 1)


def _epsilon_of_zcdp(rho: float, delta: float) -> float:
    def bound(log_above_one: float) -> float:
        order = 1 + math.exp(log_above_one)
        return _converted(rho * order, order, delta)

    if rho == 0:
        return 0.0
    # Ternary search: the bound is unimodal in the order.
    low, high = math.log(1e-6), math.log(1e9)
    for _ in range(80):
        third = (high - low) / 3
        if bound(low + third) < bound(high - third):
            high -= third
        else:
            low += third
    return max(0.0, bound(low))


@lru_cache(maxsize=8_192)
def _rdp(noise: float, rate: float, order: int) -> float:
    """RDP of one sampled step at an integer order (Mironov, Talwar and Zhang, arXiv 1908.10530)."""
    if rate >= 1:
        return order / (2 * noise**2)
    k = np.arange(order + 1)
    log_binomials = np.concatenate([[0.0], np.cumsum(np.log((order - k[:-1]) / k[1:]))])
    terms = (
        log_binomials + k * math.log(rate) + (order - k) * math.log1p(-rate) + k * (k - 1) / (2 * noise**2)
    )
    return float(np.logaddexp.reduce(terms)) / (order - 1)
