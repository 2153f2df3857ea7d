"""Dense codecs, which quantize every value. The payload holds all scales (if any), then all codes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from heliotrope.codecs.codec import (
    BLOCK,
    CHUNK,
    DENSE_CHUNK,
    Buffer,
    Bytes,
    Codec,
    FloatArray,
    Update,
    malformed,
)
from heliotrope.codecs.coders import CODERS

# No code stands for more than 2^7 times its scale, so smaller scales cannot overflow float32.
_MAX_SAFE_SCALE = 2.0**120


@dataclass(frozen=True)
class NumberCodec(Codec):
    numbers: str

    def encode(
        self, update: Update, left: FloatArray, memory: FloatArray, reusable: Bytes | None = None
    ) -> Bytes:
        """:param reusable: see :class:`NumberWriter`"""
        writer = NumberWriter(self.numbers, self.elements, reusable, DENSE_CHUNK)
        for start in range(0, self.elements, DENSE_CHUNK):
            chunk = left[start : start + DENSE_CHUNK]
            update.write(start, chunk)
            writer.write(start, chunk)
        return writer.payload

    def read(self, payload: Buffer) -> Iterator[tuple[int, FloatArray]]:
        reader = NumberReader(self.numbers, self.elements, np.frombuffer(payload, np.uint8), DENSE_CHUNK)
        for start in range(0, self.elements, DENSE_CHUNK):
            yield start, reader.read(start, min(DENSE_CHUNK, self.elements - start))

    def is_surely_finite(self, payload: Buffer) -> bool:
        data = np.frombuffer(payload, np.uint8)
        _require_size(self.numbers, self.elements, data)
        scales = data[: _scale_bytes(self.numbers, self.elements)].view(np.float32)
        return scales.size > 0 and bool(np.abs(scales).max() < _MAX_SAFE_SCALE)


def encoded_bytes(name: str, elements: int) -> int:
    return _scale_bytes(name, elements) + -(-elements * CODERS[name].bits // 8)


def _scale_bytes(name: str, elements: int) -> int:
    return 4 * -(-elements // BLOCK) if CODERS[name].scaled else 0


def cut_numbers(name: str, payload: Bytes, elements: int, start: int, stop: int) -> Bytes:
    """The payload of the values [start, stop), which are whole blocks unless they end the fragment.

    Raises HELIO-4004 if the payload has the wrong size.
    """
    _require_size(name, elements, payload)
    scales = payload[_scale_bytes(name, start) : _scale_bytes(name, stop)]
    first, end = (
        _scale_bytes(name, elements) + encoded_bytes(name, at) - _scale_bytes(name, at)
        for at in (start, stop)
    )
    return np.concatenate([scales, payload[first:end]])


def join_numbers(name: str, payloads: Sequence[Bytes], elements: Sequence[int]) -> Bytes:
    """The inverse of :func:`cut_numbers`, for all slices in order and their numbers of values."""
    cut = [(payload, _scale_bytes(name, count)) for payload, count in zip(payloads, elements, strict=True)]
    return np.concatenate([*(each[:front] for each, front in cut), *(each[front:] for each, front in cut)])


def _require_size(name: str, elements: int, payload: Bytes) -> None:
    expected = encoded_bytes(name, elements)
    if payload.size != expected:
        raise malformed(f"it has {payload.size} bytes, but {elements} values in {name} need {expected}")


def _scratch(blocks: int) -> FloatArray:
    """Blocks that are aligned to a cache line. Vector stores that cross one take up to twice as long."""
    memory = np.empty(blocks * BLOCK + 16, np.float32)
    start = -memory.ctypes.data % 64 // 4
    return memory[start : start + blocks * BLOCK].reshape(blocks, BLOCK)


class NumberWriter:
    """Encodes values into a payload, chunk by chunk."""

    def __init__(
        self, name: str, elements: int, reusable: Bytes | None = None, max_chunk: int = CHUNK
    ) -> None:
        """`reusable` becomes the payload if it has its size, which saves the page faults of new memory."""
        size = encoded_bytes(name, elements)
        self.payload: Bytes = (
            np.empty(size, np.uint8) if reusable is None or reusable.size != size else reusable
        )
        self._coder = CODERS[name]
        front = _scale_bytes(name, elements)
        self._scales: FloatArray = self.payload[:front].view(np.float32)
        self._codes = self.payload[front:]
        self._elements = elements
        blocks = -(-min(elements, max_chunk) // BLOCK)
        self._spare = _scratch(2 * blocks).reshape(2, blocks, BLOCK)
        self._gathered = np.empty(min(elements, CHUNK), np.float32)
        self._held = self._written = 0

    def write(self, start: int, chunk: FloatArray) -> None:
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

    def append(self, numbers: FloatArray) -> None:
        """Encode values after those already appended."""
        while numbers.size > 0:
            taken = numbers[: self._gathered.size - self._held]
            self._gathered[self._held : self._held + taken.size] = taken
            self._held += taken.size
            numbers = numbers[taken.size :]
            if self._held == self._gathered.size or self._written + self._held == self._elements:
                self.write(self._written, self._gathered[: self._held])
                self._written += self._held
                self._held = 0

    def _write_last(self, rest: FloatArray, scales: FloatArray, codes: Bytes) -> None:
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

    def _encode(self, numbers: FloatArray, count: int, scales: FloatArray, codes: Bytes) -> None:
        spare = self._spare[:, : len(numbers)]
        self._coder.encode(numbers, count, scales, codes, spare)
        numbers -= spare[0]


def encode_numbers(name: str, numbers: FloatArray, reusable: Bytes | None = None) -> Bytes:
    """Encode values without error feedback. Raises HELIO-2002 if one is NaN or infinite."""
    writer = NumberWriter(name, numbers.size, reusable)
    writer.append(numbers)
    return writer.payload


class NumberReader:
    """Decodes an untrusted payload. Raises HELIO-4004 if it is malformed."""

    def __init__(self, name: str, elements: int, payload: Bytes, max_chunk: int = CHUNK) -> None:
        _require_size(name, elements, payload)
        self._coder = CODERS[name]
        front = _scale_bytes(name, elements)
        self._scales: FloatArray = payload[:front].view(np.float32)
        if not np.isfinite(self._scales).all():
            raise malformed("a scale is not finite")
        self._codes = payload[front:]
        # One extra block, because a chunk may start and end in the middle of a block.
        self._numbers = _scratch(-(-min(elements, max_chunk) // BLOCK) + 1)

    def read(self, start: int, count: int) -> FloatArray:
        """Decode up to one chunk of values from any index. The result is valid until the next call."""
        first, end = start // BLOCK, -(-(start + count) // BLOCK)
        numbers = self._numbers[: end - first]
        block_bytes = BLOCK * self._coder.bits // 8
        codes = self._codes[first * block_bytes : end * block_bytes]
        missing = (end - first) * block_bytes - codes.size
        if missing > 0:
            codes = np.concatenate([codes, np.zeros(missing, np.uint8)])
        self._coder.decode(codes, self._scales[first:end], numbers)
        return numbers.reshape(-1)[start - first * BLOCK :][:count]
