"""Quantization kernels, on whole blocks of 256 values. docs/reference/protocol.md has the byte layouts.

An encoder takes (numbers, count, scales, codes, spare) and writes `scales` and `codes`:
- numbers: blocks × 256. The first `count` values of a block are data; the rest is zero padding.
- spare: scratch space of twice that size, because allocating temporaries costs more than the arithmetic.
  On return, its first half holds the decoded values.

A decoder takes (codes, scales, numbers) and writes `numbers`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np

from heliotrope.errors import HelioError
from heliotrope.floats import Bytes, Floats

# Number of values that share one quantization scale.
BLOCK: Final = 256
# Values per chunk. Measured: smaller chunks add call overhead, larger ones miss the CPU cache.
CHUNK: Final = 131_072


def not_finite() -> HelioError:
    return HelioError(
        "HELIO-2002",
        "The update contains a value that is not finite.",
        "Training diverged: lower inner.learningRate.",
    )


@dataclass(frozen=True, slots=True)
class Coder:
    # Bits per value, excluding scales.
    bits: int
    # Whether each block has a scale.
    scaled: bool
    encode: Callable[[Floats, int, Floats, Bytes, Floats], None]
    decode: Callable[[Bytes, Floats, Floats], None]


# Smallest normal float32. Smaller scales are flushed to zero.
_SMALLEST_NORMAL: Final = 2.0**-126
_LARGEST_BF16: Final = float(np.uint32(0x7F7F0000).view(np.float32))
# Values at or above this round to infinity in f16.
_BEYOND_F16: Final = 65_520.0
_INFINITY_BITS: Final = 0x7F800000
_BLOCK_STARTS: Final = np.arange(0, CHUNK, BLOCK)


def _require_below(limit: float, numbers: Floats, spare: Floats) -> float:
    """Return the largest magnitude. Raises if it is not below `limit`, which also catches NaN."""
    largest = float(np.abs(numbers, out=spare).max())
    if not largest < limit:
        raise not_finite()
    return largest


def _encode_f32(numbers: Floats, _count: int, _scales: Floats, codes: Bytes, spare: Floats) -> None:
    _require_below(np.inf, numbers, spare[0])
    codes.view(np.float32)[...] = numbers.reshape(-1)
    spare[0] = numbers


def _decode_f32(codes: Bytes, _scales: Floats, numbers: Floats) -> None:
    numbers.reshape(-1)[...] = codes.view(np.float32)


def _encode_f16(numbers: Floats, _count: int, scales: Floats, codes: Bytes, spare: Floats) -> None:
    """Convert with integer arithmetic: numpy's cast is 20 times slower on small values such as updates."""
    _require_below(_BEYOND_F16, numbers, spare[0])
    magnitudes, bits, offsets = spare[0], spare[0].view(np.uint32), spare[1].view(np.uint32)
    # Add 2^13 times each value's power of two (at least 2^−14). The addition rounds to f16 precision and
    # leaves the f16 mantissa in the low bits.
    np.maximum(magnitudes, 2.0**-14, out=spare[1])
    offsets &= 0x7F800000
    offsets += 13 << 23
    magnitudes += spare[1]
    bits -= offsets
    # Add the exponent above the mantissa.
    offsets >>= 13
    offsets -= 126 << 10
    bits += offsets
    np.right_shift(numbers.view(np.uint32), 16, out=offsets)
    offsets &= 0x8000
    bits |= offsets
    codes.view(np.uint16)[...] = bits.reshape(-1)
    _decode_f16(codes, scales, spare[0])


# Lookup table of all f16 values; twice as fast as casting.
_HALVES: Final = np.arange(65_536, dtype=np.uint16).view(np.float16).astype(np.float32)


def _decode_f16(codes: Bytes, _scales: Floats, numbers: Floats) -> None:
    np.take(_HALVES, codes.view(np.uint16), out=numbers.reshape(-1), mode="clip")


def _encode_bf16(numbers: Floats, _count: int, _scales: Floats, codes: Bytes, spare: Floats) -> None:
    if _require_below(np.inf, numbers, spare[0]) > _LARGEST_BF16:
        numbers = np.clip(numbers, -_LARGEST_BF16, _LARGEST_BF16)
    bits, rounded = numbers.view(np.uint32), spare[0].view(np.uint32)
    # Round to nearest, ties to even: add 0x7FFF plus the lowest bit that is kept.
    np.right_shift(bits, 16, out=rounded)
    rounded &= 1
    rounded += 0x7FFF
    rounded += bits
    rounded >>= 16
    codes.view(np.uint16)[...] = rounded.reshape(-1)
    rounded <<= 16


def _decode_bf16(codes: Bytes, _scales: Floats, numbers: Floats) -> None:
    bits = numbers.reshape(-1).view(np.uint32)
    bits[...] = codes.view(np.uint16)
    bits <<= 16


def _divide(numbers: Floats, steps: int, scales: Floats, quotients: Floats) -> Floats:
    """scales ← max / steps per block; quotients ← numbers · (1 / scale). Returns the scales as a column."""
    # Non-negative floats sort like their bit patterns (infinity and NaN last), and integers compare faster.
    magnitudes = np.abs(numbers, out=quotients).view(np.int32).reshape(-1)
    # Twice as fast as reducing along an axis.
    largest = np.maximum.reduceat(magnitudes, _BLOCK_STARTS[: len(numbers)])
    # On a short array, `argmax` has a third of the overhead of `max`.
    if largest[largest.argmax()] >= _INFINITY_BITS:
        raise not_finite()
    scale = np.divide(largest.view(np.float32), steps, out=scales)[:, None]
    if scales.item(scales.argmin()) >= _SMALLEST_NORMAL:
        inverse = np.reciprocal(scale)
    else:
        scale[scale < _SMALLEST_NORMAL] = 0
        inverse = np.divide(1, scale, out=np.zeros(scale.shape, np.float32), where=scale > 0)
    # Faster than a multiplication that broadcasts.
    quotients[...] = inverse
    quotients *= numbers
    return scale


def _encode_int8(numbers: Floats, _count: int, scales: Floats, codes: Bytes, spare: Floats) -> None:
    quotients = spare[0]
    scale = _divide(numbers, 127, scales, quotients)
    np.rint(quotients, out=quotients)
    codes.view(np.int8)[...] = quotients.reshape(-1)
    quotients *= scale


def _decode_int8(codes: Bytes, scales: Floats, numbers: Floats) -> None:
    numbers.reshape(-1)[...] = codes.view(np.int8)
    numbers *= scales[:, None]


def _encode_int4(numbers: Floats, _count: int, scales: Floats, codes: Bytes, spare: Floats) -> None:
    quotients = spare[0]
    scale = _divide(numbers, 7, scales, quotients)
    np.rint(quotients, out=quotients)
    chosen = quotients.astype(np.int8)
    chosen += 8
    _pack_nibbles(chosen.view(np.uint8), codes)
    quotients *= scale


def _decode_int4(codes: Bytes, scales: Floats, numbers: Floats) -> None:
    # Spreading the nibbles over bytes is faster than a lookup table.
    pairs = codes.astype(np.uint16)
    # NumPy multiplies faster than it shifts.
    pairs |= pairs * 16
    pairs &= 0x0F0F
    chosen = pairs.view(np.int8)
    # Code 0 is never sent; it decodes like code 1.
    if chosen.item(chosen.argmin()) == 0:
        np.maximum(chosen, 1, out=chosen)
    chosen -= 8
    _decode_int8(chosen.view(np.uint8), scales, numbers)


def _encode_e3m0(numbers: Floats, _count: int, scales: Floats, codes: Bytes, spare: Floats) -> None:
    _divide(numbers, 1, scales, spare[0])
    # Only the sign, exponent and top mantissa bit matter. All are in the upper 16 bits.
    bits = spare[0].view(np.uint32)
    bits >>= 16
    signs, magnitudes = spare[1].view(np.uint16).reshape(2, *numbers.shape)
    signs[...] = bits
    np.bitwise_and(signs, 0x7FFF, out=magnitudes)
    some = magnitudes >= 0x3C00  # 2^−7
    # Round to the nearest power of two: adding half a mantissa carries into the exponent from 1.5 · 2^k
    # upward. No value exceeds 1. Values between 2^−7 and 1.5 · 2^−7 also get the lowest code.
    magnitudes += 0x40
    magnitudes >>= 7
    magnitudes -= 120
    chosen = magnitudes.astype(np.uint8)
    chosen |= (chosen == 0).view(np.uint8)
    signs >>= 12
    signs &= 8
    chosen |= signs.astype(np.uint8)
    chosen *= some.view(np.uint8)
    _pack_nibbles(chosen, codes)
    _decode_e3m0(codes, scales, spare[0])


def _pack_nibbles(codes: Bytes, packed: Bytes) -> None:
    # For two codes a and b, (a + 256 b) · 0x110 has a + 16 b in its upper byte.
    pairs = codes.reshape(-1).view(np.uint16)
    pairs *= 0x110
    pairs >>= 8
    packed[...] = pairs


def _mean_scales(numbers: Floats, count: int, factor: float, scales: Floats, spare: Floats) -> Floats:
    """scales ← factor · mean magnitude per block. Returns the scales as a column."""
    magnitudes = np.abs(numbers, out=spare[0])
    # The protocol fixes the summation order: four interleaved sums, each from first to last. Transposing
    # makes each addition operate on long rows.
    places = np.empty((BLOCK, len(numbers)))
    places[...] = magnitudes.T
    sums = np.add.reduce(places.reshape(BLOCK // 4, -1), axis=0).reshape(4, -1)
    total = (sums[0] + sums[2]) + (sums[1] + sums[3])
    if not np.isfinite(total).all():
        raise not_finite()
    np.multiply((total / count).astype(np.float32), np.float32(factor), out=scales)
    scales[scales < _SMALLEST_NORMAL] = 0
    return scales[:, None]


def _encode_int2(numbers: Floats, count: int, scales: Floats, codes: Bytes, spare: Floats) -> None:
    twice = 2 * _mean_scales(numbers, count, 0.625, scales, spare)
    chosen = (numbers >= 0).view(np.uint8)
    chosen += (numbers >= -twice).view(np.uint8)
    chosen += (numbers >= twice).view(np.uint8)
    chosen[twice[:, 0] == 0] = 2
    # This multiplication packs four 2-bit codes, one per byte, into the top byte.
    fours = chosen.reshape(-1).view(np.uint32)
    fours *= 0x01041040
    fours >>= 24
    codes[...] = fours
    _decode_int2(codes, scales, spare[0])


def _encode_sign(numbers: Floats, count: int, scales: Floats, codes: Bytes, spare: Floats) -> None:
    scale = _mean_scales(numbers, count, 1, scales, spare)
    negative = numbers < 0
    negative[scale[:, 0] == 0] = False
    codes[...] = np.packbits(negative, bitorder="little")
    _decode_sign(codes, scales, spare[0])


def _levels(*levels: float) -> Callable[[Bytes, Floats, Floats], None]:
    """Build a decoder that maps codes to `levels` times the scale, with one table lookup per byte."""
    bits = len(levels).bit_length() - 1
    places = np.arange(0, 8, bits)
    table = np.array(levels, np.float32)[(np.arange(256)[:, None] >> places) & (len(levels) - 1)]

    def decode(codes: Bytes, scales: Floats, numbers: Floats) -> None:
        # No index is out of range. `clip` only lets numpy write to `out` without a copy.
        np.take(table, codes, axis=0, out=numbers.reshape(-1, len(places)), mode="clip")
        numbers *= scales[:, None]

    return decode


_POWERS: Final = tuple(2.0**exponent for exponent in range(-6, 1))
_decode_e3m0: Final = _levels(0, *_POWERS, -0.0, *(-power for power in _POWERS))
_decode_int2: Final = _levels(-3, -1, 1, 3)
_decode_sign: Final = _levels(1, -1)

CODERS: Final = {
    "f32": Coder(32, False, _encode_f32, _decode_f32),
    "f16": Coder(16, False, _encode_f16, _decode_f16),
    "bf16": Coder(16, False, _encode_bf16, _decode_bf16),
    "int8": Coder(8, True, _encode_int8, _decode_int8),
    "int4": Coder(4, True, _encode_int4, _decode_int4),
    "e3m0": Coder(4, True, _encode_e3m0, _decode_e3m0),
    "int2": Coder(2, True, _encode_int2, _decode_int2),
    "sign": Coder(1, True, _encode_sign, _decode_sign),
}
