"""Tensors in Node's requests: float32 pieces `[name, begin, end]`, whose values follow each other.

Ranges count the elements of whole tensors. A rank of a sharded model holds one range of each.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray
from torch import Tensor

from heliotrope.errors import HelioError
from heliotrope.frames import Header
from heliotrope.torch.parameters import local_tensor, shard_of

# The offset and length of each range of a reply's array that this rank sends (`src/ml/pytorch/shards.ts`).
Spans = list[tuple[int, int]]
Indices = NDArray[np.int64]


class Extent(NamedTuple):
    """The range that this rank holds of a flat tensor, and the whole tensor's size."""

    begin: int
    end: int
    elements: int


def extent_of(tensor: Tensor) -> Extent:
    """:param tensor: whole, or sharded by rows"""
    shard, elements = shard_of(tensor), tensor.numel()
    begin = min(elements, shard.offsets[0] * (elements // len(tensor)))
    return Extent(begin, begin + local_tensor(tensor).numel(), elements)


class HeldRanges:
    """The ranges that this rank holds of concatenated tensors. It stores them one after another."""

    def __init__(self, extents: Sequence[Extent]) -> None:
        sizes = np.array([each.elements for each in extents], np.int64)
        self._begins = np.cumsum(sizes) - sizes + [each.begin for each in extents]
        self._counts = np.array([each.end - each.begin for each in extents], np.int64)
        # The element counts of the whole array, and of this rank's part.
        self.length, self.elements = int(sizes.sum()), int(self._counts.sum())

    def stored(self, begin: int, end: int) -> slice:
        """Where this rank stores its elements of a range."""
        return slice(*(int(np.clip(at - self._begins, 0, self._counts).sum()) for at in (begin, end)))

    def spans(self, begin: int, end: int) -> Spans:
        """This rank's parts of a range, relative to `begin`."""
        firsts, ends = (np.clip(at, begin, end) for at in (self._begins, self._begins + self._counts))
        return [(int(firsts[i] - begin), int(ends[i] - firsts[i])) for i in np.flatnonzero(ends > firsts)]

    def locate(self, indices: Indices) -> tuple[Indices, Indices]:
        """The positions in `indices` of those that this rank holds, and where it stores them."""
        ranges = np.searchsorted(self._begins, indices, side="right") - 1
        offsets = indices - self._begins[ranges]
        held = np.flatnonzero((ranges >= 0) & (offsets < self._counts[ranges]))
        return held, ((np.cumsum(self._counts) - self._counts)[ranges] + offsets)[held]


def flat(tensor: Tensor) -> Tensor:
    """This rank's elements. They are not a copy."""
    return local_tensor(tensor).view(-1)


def slices(
    request: Header, extents: Mapping[str, Extent] | None = None
) -> Iterator[tuple[str, slice, slice]]:
    """For each piece: the tensor's name, and the piece's range in the tensor and in the payload.

    :param extents: limits the pieces to this rank's shards, to which the first range then refers
    """
    offset = 0
    for name, begin, end in request["pieces"]:
        own_begin, own_end = (0, end) if extents is None else extents[name][:2]
        first, last = max(begin, own_begin), min(end, own_end)
        if first < last:
            in_payload = slice(offset + first - begin, offset + last - begin)
            yield name, slice(first - own_begin, last - own_begin), in_payload
        offset += end - begin


def require_same(expected: Mapping[str, list[int]], tensors: Mapping[str, Tensor]) -> None:
    found = {name: list(tensor.shape) for name, tensor in tensors.items()}
    for name in sorted(expected.keys() | found.keys()):
        if expected.get(name) != found.get(name):
            raise HelioError(
                "HELIO-4006",
                f"Tensor {name} has shape {found.get(name)} in PyTorch, but {expected.get(name)} in the run.",
                "Use --engine embedded, and report this.",
                subcode="engine-unavailable",
            )
