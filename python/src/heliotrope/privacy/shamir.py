"""Shamir's secret sharing (How to share a secret, CACM 1979), bytewise over GF(2⁸) with the AES polynomial.

Any `threshold` shares determine the secret; fewer reveal nothing. `cryptography` has no secret sharing.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from heliotrope.privacy.keys import Random

_POLYNOMIAL = 0x11B


def _multiplication_table() -> npt.NDArray[np.uint8]:
    table = np.zeros((256, 256), np.int64)
    factors = doubled = np.arange(256)
    for bit in range(8):
        table ^= np.outer(doubled, (factors >> bit) & 1)
        doubled = (doubled << 1) ^ (doubled >> 7) * _POLYNOMIAL
    return table.astype(np.uint8)


_TIMES = _multiplication_table()
_INVERSE = (_TIMES == 1).argmax(axis=1)


def split(secret: bytes, threshold: int, holders: int, random: Random) -> list[bytes]:
    """One share per holder x = 1, 2, …, each as long as the secret."""
    coefficients = [secret, *(random(len(secret)) for _ in range(threshold - 1))]
    # Horner's rule for all holders at once: [holders, bytes].
    x = np.arange(1, holders + 1)[:, None]
    shares = np.zeros((holders, len(secret)), np.uint8)
    for coefficient in reversed(coefficients):
        shares = _TIMES[shares, x] ^ np.frombuffer(coefficient, np.uint8)
    return [share.tobytes() for share in shares]


def value_at(values: Sequence[bytes], at: int) -> bytes:
    """Lagrange interpolation at x = `at` of the polynomial that has `values` at x = 0, 1, 2, …"""
    result = np.zeros(len(values[0]), np.uint8)
    for x, value in enumerate(values):
        factor = 1
        for other in range(len(values)):
            if other != x:
                factor = _TIMES[factor, _TIMES[other ^ at, _INVERSE[other ^ x]]]
        result ^= _TIMES[factor][np.frombuffer(value, np.uint8)]
    return result.tobytes()
