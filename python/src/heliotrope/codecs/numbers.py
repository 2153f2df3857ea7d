"""Dense codecs, which quantize every value. The payload holds all scales (if any), then all codes.

docs/reference/protocol.md specifies them bit by bit. Values are processed in chunks that fit the CPU cache,
so encoding needs no full-size temporary array.
"""

from __future__ import annotations

import numpy as np

from heliotrope.codecs.coders import BLOCK, CHUNK, CODERS, not_finite
from heliotrope.errors import HelioError
from heliotrope.floats import Bytes, Floats

# No code stands for more than 2^7 times its scale, so smaller scales cannot overflow float32.
_MAX_SAFE_SCALE = 2.0**120


def encoded_bytes(name: str, elements: int) -> int:
    return _scale_bytes(name, elements) + -(-elements * CODERS[name].bits // 8)


def encode_parameters(own: Floats, reusable: Bytes | None = None) -> Bytes:
    """A float32 payload. Raises HELIO-2002 if a value is NaN or infinite."""
    payload = _payload("f32", own.size, reusable)
    for start in range(0, own.size, CHUNK):
        chunk = own[start : start + CHUNK]
        if not np.isfinite(chunk).all():
            raise not_finite()
        payload.view(np.float32)[start : start + CHUNK] = chunk
    return payload


@np.errstate(all="ignore")
def encode_update(
    name: str, own: Floats, base: Floats, residual: Floats, left: Floats, reusable: Bytes | None = None
) -> Bytes:
    """Encode base − own + residual, and write the compression error to `left`.

    The error is the next update's residual (error feedback; Karimireddy et al., arXiv 1901.09847).

    :raises HelioError: HELIO-2002 if a value is NaN or infinite
    """
    writer = _Writer(name, own.size, reusable)
    for start in range(0, own.size, CHUNK):
        part = slice(start, start + CHUNK)
        chunk = left[part]
        # This order of operations matches the rounding and the signed zeros of the TypeScript codecs.
        np.subtract(own[part], base[part], out=chunk)
        np.subtract(residual[part], chunk, out=chunk)
        writer.write(start, chunk)
    return writer.payload


@np.errstate(all="ignore")
def decode(name: str, payload: Bytes, previous: Floats | None, into: Floats) -> None:
    """Decode an untrusted payload, and add it to `previous` if that is given.

    :raises HelioError: HELIO-4004 if it is malformed, or HELIO-4008 if a value is NaN or infinite
    """
    coder, expected, front = CODERS[name], encoded_bytes(name, into.size), _scale_bytes(name, into.size)
    if payload.size != expected:
        raise _malformed(f"it has {payload.size} bytes, but {into.size} values in {name} need {expected}")
    scales = payload[:front].view(np.float32)
    if not np.isfinite(scales).all():
        raise _malformed("a scale is not finite")
    is_surely_finite = scales.size > 0 and np.abs(scales).max() < _MAX_SAFE_SCALE
    scratch, block_bytes = _scratch(-(-min(into.size, CHUNK) // BLOCK)), BLOCK * coder.bits // 8
    for start in range(0, into.size, CHUNK):
        part = slice(start, min(into.size, start + CHUNK))
        first, end = start // BLOCK, -(-part.stop // BLOCK)
        codes = payload[front + first * block_bytes : front + end * block_bytes]
        if missing := (end - first) * block_bytes - codes.size:
            codes = np.concatenate([codes, np.zeros(missing, np.uint8)])
        coder.decode(codes, scales[first:end], scratch[: end - first])
        chunk = scratch.reshape(-1)[: part.stop - start]
        if not (is_surely_finite or np.isfinite(chunk).all()):
            raise HelioError(
                "HELIO-4008",
                "A fragment cannot be used: it holds numbers that are not finite.",
                "Training diverged on the sender: lower inner.learningRate.",
            )
        if previous is None:
            into[part] = chunk
        else:
            np.add(previous[part], chunk, out=into[part])


def _scale_bytes(name: str, elements: int) -> int:
    return 4 * -(-elements // BLOCK) if CODERS[name].scaled else 0


def _payload(name: str, elements: int, reusable: Bytes | None) -> Bytes:
    """`reusable` becomes the payload if it has its size, which saves the page faults of new memory."""
    size = encoded_bytes(name, elements)
    return np.empty(size, np.uint8) if reusable is None or reusable.size != size else reusable


def _scratch(blocks: int) -> Floats:
    """Blocks that are aligned to a cache line. Vector stores that cross one take up to twice as long."""
    memory = np.empty(blocks * BLOCK + 16, np.float32)
    start = -memory.ctypes.data % 64 // 4
    return memory[start : start + blocks * BLOCK].reshape(blocks, BLOCK)


class _Writer:
    """Encodes values into a payload, chunk by chunk."""

    def __init__(self, name: str, elements: int, reusable: Bytes | None) -> None:
        self.payload = _payload(name, elements, reusable)
        self._coder = CODERS[name]
        front = _scale_bytes(name, elements)
        self._scales: Floats = self.payload[:front].view(np.float32)
        self._codes = self.payload[front:]
        blocks = -(-min(elements, CHUNK) // BLOCK)
        self._spare = _scratch(2 * blocks).reshape(2, blocks, BLOCK)

    def write(self, start: int, chunk: Floats) -> None:
        """Encode a block-aligned chunk and overwrite it with its quantization error."""
        whole = chunk.size - chunk.size % BLOCK
        first = start // BLOCK
        codes = self._codes[start * self._coder.bits // 8 :]
        if whole > 0:
            scales = self._scales[first : first + whole // BLOCK]
            size = whole * self._coder.bits // 8
            self._encode(chunk[:whole].reshape(-1, BLOCK), BLOCK, scales, codes[:size])
        if whole < chunk.size:
            self._write_last(chunk[whole:], self._scales[-1:], codes[whole * self._coder.bits // 8 :])

    def _write_last(self, rest: Floats, scales: Floats, codes: Bytes) -> None:
        """Encode the final, partial block."""
        bits = self._coder.bits
        block = np.zeros((1, BLOCK), np.float32)
        block[0, : rest.size] = rest
        filled = np.empty(BLOCK * bits // 8, np.uint8)
        self._encode(block, rest.size, scales, filled)
        codes[...] = filled[: codes.size]
        # Zero the padding bits, so that equal values give equal bytes.
        if rest.size * bits % 8 > 0:
            codes[-1] &= (1 << rest.size * bits % 8) - 1
        rest[...] = block[0, : rest.size]

    def _encode(self, numbers: Floats, count: int, scales: Floats, codes: Bytes) -> None:
        spare = self._spare[:, : len(numbers)]
        self._coder.encode(numbers, count, scales, codes, spare)
        numbers -= spare[0]


def _malformed(detail: str) -> HelioError:
    return HelioError(
        "HELIO-4004",
        f"A fragment cannot be decoded: {detail}.",
        "Check that both sides use the same Heliotrope version and the same run.",
    )
