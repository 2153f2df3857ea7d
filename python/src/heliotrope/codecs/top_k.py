"""Top-k sparsification with error feedback, as in SparseLoCo (arXiv 2508.15706, section 3).

From each group of 4,096 values, the largest by magnitude are quantized and sent with delta-encoded indices.
The others stay in the residual.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from heliotrope.codecs.codec import CHUNK, Buffer, Bytes, Codec, FloatArray, Update, malformed, not_finite
from heliotrope.codecs.numbers import NumberReader, NumberWriter, encoded_bytes

_GROUP: Final = 4_096
_INFINITY_BITS: Final = 0x7F800000


@dataclass(frozen=True)
class TopCodec(Codec):
    one_in: int
    numbers: str

    def encode(self, update: Update, left: FloatArray, memory: FloatArray) -> Bytes:
        writer = NumberWriter(self.numbers, self._kept_in_all())
        gaps: list[Bytes] = []
        for start, groups, length in self._batches():
            batch = left[start : start + groups * length]
            update.write(start, batch)
            indices = _largest(batch.reshape(groups, length), self._kept(length))
            writer.append(batch[indices])
            gaps.append(_gap_bytes(indices.reshape(groups, -1) - length * np.arange(groups)[:, None]))
        payload = np.concatenate([writer.payload, *gaps])
        self.subtract(payload, left)
        return payload

    def read(self, payload: Buffer) -> Iterator[tuple[int, FloatArray]]:
        data = np.frombuffer(payload, np.uint8)
        kept = self._kept_in_all()
        front = encoded_bytes(self.numbers, kept)
        if data.size < front:
            raise malformed(f"it has {data.size} bytes, but its values alone need {front}")
        values = NumberReader(self.numbers, kept, data[:front])
        gaps = data[front:]
        chunk = np.empty(min(self.elements, CHUNK), np.float32)
        at = count = 0
        for start, groups, length in self._batches():
            indices, size = _decode_indices(gaps[at:], groups, self._kept(length), length)
            numbers = chunk[: groups * length]
            numbers[...] = 0
            numbers[indices] = values.read(count, indices.size)
            at += size
            count += indices.size
            yield start, numbers
        if at != gaps.size:
            raise malformed(f"it has {data.size} bytes, but its indices end at byte {front + at}")

    def _kept(self, length: int) -> int:
        """Number of values sent from a group of `length` values."""
        return -(-length // self.one_in)

    def _kept_in_all(self) -> int:
        return sum(groups * self._kept(length) for _, groups, length in self._batches())

    def _batches(self) -> Iterator[tuple[int, int, int]]:
        """(start, number of groups, group length) for each chunk. A final partial group is its own chunk."""
        whole = self.elements - self.elements % _GROUP
        for start in range(0, whole, CHUNK):
            yield start, min(CHUNK, whole - start) // _GROUP, _GROUP
        if whole < self.elements:
            yield whole, 1, self.elements - whole


def _largest(groups: FloatArray, kept: int) -> npt.NDArray[np.intp]:
    """Ascending flat indices of each group's `kept` largest magnitudes. Ties go to the lowest index."""
    magnitudes = np.abs(groups).view(np.int32)
    # Non-negative floats sort like their bit patterns; NaN is above infinity.
    if magnitudes.max() >= _INFINITY_BITS:
        raise not_finite()
    rank = groups.shape[1] - kept
    threshold = np.partition(magnitudes, rank, axis=1)[:, rank, None]
    chosen = magnitudes >= threshold
    if np.count_nonzero(chosen) > kept * len(groups):
        surplus = np.count_nonzero(chosen, axis=1) - kept
        for group in np.flatnonzero(surplus):
            equals = np.flatnonzero(magnitudes[group] == threshold[group])
            chosen[group, equals[-surplus[group] :]] = False
    return np.flatnonzero(chosen)


def _gap_bytes(indices: npt.NDArray[np.intp]) -> Bytes:
    """Delta-encode ascending indices. A gap below 128 takes one byte; a larger one takes two (LEB128)."""
    gaps = (np.diff(indices, axis=1, prepend=-1) - 1).reshape(-1)
    two = gaps >= 128
    pairs = np.stack([gaps | (two << 7), gaps >> 7], axis=1).astype(np.uint8)
    return pairs[np.stack([np.ones_like(two), two], axis=1)]


def _decode_indices(gaps: Bytes, groups: int, kept: int, length: int) -> tuple[npt.NDArray[np.intp], int]:
    """Decode gaps into flat indices. Also returns the number of bytes consumed."""
    window = gaps[: 2 * groups * kept]
    high = window >= 128
    # A byte with the high bit set is followed by the upper part of its gap, which must be 1 to 127.
    upper = window[1:][high[:-1]]
    if (upper - 1 >= 127).any():
        raise malformed("a gap between its indices is invalid")
    second = np.zeros_like(high)
    second[1:] = high[:-1]
    first = np.flatnonzero(~second)[: groups * kept]
    if first.size < groups * kept:
        raise malformed(f"it has {first.size} indices instead of {groups * kept}")
    two = high[first]
    size = int(first[-1]) + 1 + int(two[-1])
    if size > window.size:
        raise malformed("its last gap is truncated")
    steps = 1 + (window[first].astype(np.intp) & 127)
    steps[two] += upper[: np.count_nonzero(two)].astype(np.intp) << 7
    indices = steps.reshape(groups, kept).cumsum(axis=1) - 1
    if indices[:, -1].max() >= length:
        raise malformed("an index lies outside its group")
    return (indices + length * np.arange(groups)[:, None]).reshape(-1), size
