"""Reference implementation of the dense codecs in plain loops, written from docs/reference/protocol.md alone.

All arithmetic uses numpy float32 scalars, which round after each operation.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np

from heliotrope.floats import Floats

_SMALLEST_NORMAL = 2.0**-126


def reference_bytes(name: str, numbers: Floats) -> bytes:
    match name:
        case "f32":
            return numbers.tobytes()
        case "f16":
            return numbers.astype(np.float16).tobytes()
        case "bf16":
            return np.array([_upper_half(bits) for bits in numbers.view(np.uint32).tolist()], "<u2").tobytes()
        case "int8":
            return _scaled(numbers, 127, 8, lambda quotient: round(quotient) & 255)
        case "int4":
            return _scaled(numbers, 7, 4, lambda quotient: 8 + round(quotient))
        case "e3m0":
            return _scaled(numbers, 1, 4, _e3m0_code)
        case "int2":
            return _by_means(numbers, 0.625, 2, _int2_code)
        case "sign":
            return _by_means(numbers, 1, 1, lambda x, scale: int(x < 0 < scale))
        case _:
            raise ValueError(name)


def _upper_half(bits: int) -> int:
    up = (bits + 0x7FFF + (bits >> 16 & 1)) >> 16
    return bits >> 16 if up & 0x7F80 == 0x7F80 else up


def _blocks(numbers: Floats) -> list[Floats]:
    return [numbers[start : start + 256] for start in range(0, numbers.size, 256)]


def _scaled(numbers: Floats, steps: int, bits: int, code: Callable[[float], int]) -> bytes:
    scales, codes = [], []
    for block in _blocks(numbers):
        scale = max(abs(x) for x in block) / np.float32(steps)
        scales.append(scale if scale >= _SMALLEST_NORMAL else np.float32(0))
        inverse = np.float32(1) / scale if scale >= _SMALLEST_NORMAL else np.float32(0)
        codes += [code(float(x * inverse)) for x in block]
    return np.array(scales, "<f4").tobytes() + _packed(codes, bits)


def _e3m0_code(quotient: float) -> int:
    magnitude = abs(quotient)
    if magnitude < 2**-7:
        return 0
    code = 1
    while code < 7 and magnitude >= 1.5 * 2.0 ** (code - 7):
        code += 1
    return code + 8 if quotient < 0 else code


def _by_means(numbers: Floats, factor: float, bits: int, code: Callable[[float, float], int]) -> bytes:
    scales, codes = [], []
    for block in _blocks(numbers):
        sums = [0.0] * 4
        for place, x in enumerate(block.tolist()):
            sums[place % 4] += abs(x)
        mean = ((sums[0] + sums[2]) + (sums[1] + sums[3])) / block.size
        scale = np.float32(mean) * np.float32(factor)
        scales.append(scale if scale >= _SMALLEST_NORMAL else np.float32(0))
        codes += [code(x, float(scales[-1])) for x in block.tolist()]
    return np.array(scales, "<f4").tobytes() + _packed(codes, bits)


def _int2_code(x: float, scale: float) -> int:
    if scale == 0:
        return 2
    return sum(x >= level for level in (-2 * scale, 0, 2 * scale))


def _packed(codes: Sequence[int], bits: int) -> bytes:
    """Pack codes, starting at the lowest bits of the first byte."""
    together = sum(code << bits * place for place, code in enumerate(codes))
    return together.to_bytes(-(-len(codes) * bits // 8), "little")
