"""Low-rank compression: PowerSGD (Vogels et al., arXiv 1905.13727, algorithm 1).

Each payload runs one step of subspace iteration, warm-started from the previous factors. The rank is
adaptive, as in DiLoCoX (arXiv 2506.21263, section 3.3): enough columns are sent to cover 99 % of the captured
energy, and the rest stays in the residual. Vectors, and matrices too small to gain, are sent dense.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
import numpy.typing as npt

from heliotrope.codecs.codec import CHUNK, Buffer, Bytes, Codec, FloatArray, Update, malformed, not_finite
from heliotrope.codecs.numbers import NumberReader, NumberWriter
from heliotrope.protocol.manifest import Tensor

type _Doubles = npt.NDArray[np.float64]

# Fraction of the captured energy (sum of squared singular values) that must be sent.
_ENERGY: Final = 0.99
# Multiply-adds per matrix product. At twice this size OpenBLAS goes multithreaded, which is 100 times slower
# while training occupies all CPUs.
_MAX_PRODUCT_OPS: Final = 2**17
# Tile size for sums of products. Smaller than a chunk, because the sum and its next term share the cache.
_SUM: Final = CHUNK // 4


@dataclass(frozen=True, slots=True)
class _Part:
    """One tensor of the fragment. Its factors have at most `rank` columns; rank 0 means it is sent dense."""

    offset: int
    rows: int
    columns: int
    rank: int

    def numbers(self, used: int) -> int:
        """Number of values sent when `used` factor columns are in use."""
        return self.rows * self.columns if self.rank == 0 else used * (self.rows + self.columns)

    def tiles(self, max_size: int) -> Iterator[tuple[slice, slice]]:
        """(rows, columns) slices of tiles with at most `max_size` values, in row-major order."""
        height, width = max(1, max_size // self.columns), min(max_size, self.columns)
        for row in range(0, self.rows, height):
            for column in range(0, self.columns, width):
                yield (
                    slice(row, min(row + height, self.rows)),
                    slice(column, min(column + width, self.columns)),
                )


@dataclass(frozen=True)
class LowRankCodec(Codec):
    rank: int
    numbers: str
    tensors: tuple[Tensor, ...]

    @cached_property
    def _parts(self) -> tuple[_Part, ...]:
        return tuple(_part_of(tensor, self.rank) for tensor in self.tensors)

    @property
    def memory_elements(self) -> int:
        return sum(part.rank * part.columns for part in self._parts)

    def encode(self, update: Update, left: FloatArray, memory: FloatArray) -> Bytes:
        for start in range(0, self.elements, CHUNK):
            chunk = left[start : start + CHUNK]
            update.write(start, chunk)
            if not np.isfinite(chunk).all():
                raise not_finite()
        pieces: list[FloatArray] = []
        ranks: list[int] = []
        remembered = 0
        for part in self._parts:
            whole = left[part.offset : part.offset + part.rows * part.columns]
            if part.rank == 0:
                pieces.append(whole)
                continue
            size = part.rank * part.columns
            last = memory[remembered : remembered + size].reshape(part.rank, part.columns)
            remembered += size
            factors = _factorize(whole.reshape(part.rows, part.columns), part, last)
            ranks.append(len(factors) // 2)
            pieces += factors
        writer = NumberWriter(self.numbers, sum(piece.size for piece in pieces))
        for piece in pieces:
            writer.append(piece)
        payload = np.concatenate([np.array(ranks, np.uint16).view(np.uint8), writer.payload])
        self.subtract(payload, left)
        return payload

    def read(self, payload: Buffer) -> Iterator[tuple[int, FloatArray]]:
        data = np.frombuffer(payload, np.uint8)
        front = 2 * sum(part.rank > 0 for part in self._parts)
        if data.size < front:
            raise malformed(f"it has {data.size} bytes, too few for its ranks")
        ranks = iter(data[:front].view(np.uint16).tolist())
        sizes: list[int] = []
        for part in self._parts:
            rank = next(ranks) if part.rank > 0 else 0
            if rank > part.rank:
                raise malformed(f"a matrix has rank {rank}, but the maximum is {part.rank}")
            sizes.append(part.numbers(rank))
        reader = NumberReader(self.numbers, sum(sizes), data[front:])
        at = 0
        for part, size in zip(self._parts, sizes, strict=True):
            if part.rank == 0:
                for start in range(0, size, CHUNK):
                    yield part.offset + start, reader.read(at + start, min(CHUNK, size - start))
            else:
                factors = np.empty(size, np.float32)
                for start in range(0, size, CHUNK):
                    factors[start : start + CHUNK] = reader.read(at + start, min(CHUNK, size - start))
                yield from _product(factors.reshape(-1, part.rows + part.columns), part)
            at += size


def _part_of(tensor: Tensor, max_size: int) -> _Part:
    elements = math.prod(tensor.shape)
    rows = tensor.shape[0] if len(tensor.shape) > 1 else 1
    columns = elements // rows
    rank = min(max_size, rows, columns)
    smaller = rows > 1 and columns > 1 and 2 * rank * (rows + columns) <= elements
    return _Part(tensor.offset, rows, columns, rank if smaller else 0)


def _factorize(matrix: FloatArray, part: _Part, start: FloatArray) -> list[FloatArray]:
    """Return alternating left and right factors, strongest first: matrix ≈ Σ left · rightᵀ.

    The two factors of a pair have equal RMS, so they quantize well with a shared block scale. `start` holds
    the previous right factors, one per row, and is overwritten with the new ones.
    """
    right = start.astype(np.float64)
    for row in np.flatnonzero(~right.any(axis=1)):
        right[row] = _noise(int(row), part.columns)
    left = np.zeros((part.rank, part.rows))
    tiles = list(part.tiles(_MAX_PRODUCT_OPS // part.rank))
    for rows, columns in tiles:
        left[:, rows] += right[:, columns] @ matrix[rows, columns].T.astype(np.float64)
    _orthonormalize(left)
    right[...] = 0
    for rows, columns in tiles:
        right[:, columns] += left[:, rows] @ matrix[rows, columns].astype(np.float64)
    start[...] = right
    energies = np.square(right).sum(axis=1)
    factors: list[FloatArray] = []
    found = 0.0
    for row in np.argsort(-energies, kind="stable"):
        if energies[row] == 0 or found >= _ENERGY * energies.sum():
            break
        found += energies[row]
        # |left| is 1, so this gives both factors the same RMS.
        balance = math.sqrt(math.sqrt(energies[row] * part.rows / part.columns))
        factors += [(left[row] * balance).astype(np.float32), (right[row] / balance).astype(np.float32)]
    return factors


def _noise(row: int, size: int) -> _Doubles:
    """Deterministic initial value for an all-zero factor: a multiplicative hash of each index."""
    places = np.arange(1, size + 1, dtype=np.uint32)
    bits = places * np.uint32(0x9E3779B1) ^ np.uint32((row + 1) * 0x85EBCA6B % 2**32)
    bits *= np.uint32(0xC2B2AE35)
    bits ^= bits >> 15
    return bits.view(np.int32) / 2**31


def _orthonormalize(rows: _Doubles) -> None:
    """Gram–Schmidt with reorthogonalization. A linearly dependent row becomes zero."""
    for index, row in enumerate(rows):
        before = np.einsum("i,i", row, row)
        for _ in range(2):
            overlaps = np.einsum("ji,i", rows[:index], row)
            row -= np.einsum("j,ji", overlaps, rows[:index])
        after = np.einsum("i,i", row, row)
        row *= 1 / math.sqrt(after) if after > 1e-20 * before else 0


def _product(factors: FloatArray, part: _Part) -> Iterator[tuple[int, FloatArray]]:
    """Σ left · rightᵀ in float32, accumulated pair by pair."""
    lefts, rights = factors[:, : part.rows, None], factors[:, None, part.rows :]
    memory = np.empty((2, min(_SUM, part.rows * part.columns)), np.float32)
    for rows, columns in part.tiles(_SUM):
        shape = (rows.stop - rows.start, columns.stop - columns.start)
        sums, term = memory[:, : shape[0] * shape[1]].reshape(2, *shape)
        sums[...] = 0
        for left, right in zip(lefts, rights, strict=True):
            np.multiply(left[rows], right[:, columns], out=term)
            sums += term
        yield part.offset + rows.start * part.columns + columns.start, sums.reshape(-1)
