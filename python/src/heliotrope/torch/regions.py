"""Geometry of shards: the values that a rank's region of a tensor shares with a flat range of that tensor."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np

from heliotrope.torch.parameters import Shard

Shape = tuple[int, ...]


@dataclass(frozen=True, slots=True)
class FlatRange:
    """The values [start, stop) of the flattened tensor, as in a ZeRO partition."""

    start: int
    stop: int


Region = Shard | FlatRange


@dataclass(frozen=True, slots=True)
class Intersection:
    """`flat[start : start + prod(block)].view(block)[in_block]` holds the values of `local[in_local]`."""

    start: int
    block: Shape
    in_block: tuple[slice, ...]
    in_local: tuple[slice, ...]

    @property
    def shape(self) -> Shape:
        return tuple(each.stop - each.start for each in self.in_local)


def shape_of(region: Region) -> Shape:
    """The shape of the local tensor that holds a region."""
    return region.shape if isinstance(region, Shard) else (region.stop - region.start,)


def intersections(shape: Shape, region: Region, start: int, stop: int) -> Iterator[Intersection]:
    """A region's parts of the values [start, stop) of a flattened tensor. None of the results is empty."""
    if isinstance(region, FlatRange):
        start, stop = max(start, region.start), min(stop, region.stop)
        if start < stop:
            held = slice(start - region.start, stop - region.start)
            yield Intersection(start, (stop - start,), (slice(0, stop - start),), (held,))
        return
    for block in _blocks(shape, start, stop):
        in_block, in_local = [], []
        for theirs, ours in zip(block.slices, region.slices, strict=True):
            low, high = max(theirs.start, ours.start), min(theirs.stop, ours.stop)
            in_block.append(slice(low - theirs.start, high - theirs.start))
            in_local.append(slice(low - ours.start, high - ours.start))
        if all(each.start < each.stop for each in in_local):
            yield Intersection(start, block.shape, tuple(in_block), tuple(in_local))
        start += math.prod(block.shape)


def is_inside(shape: Shape, region: Region) -> bool:
    if isinstance(region, FlatRange):
        return 0 <= region.start <= region.stop <= math.prod(shape)
    return len(region.shape) == len(shape) and all(
        0 <= each.start <= each.stop <= size for each, size in zip(region.slices, shape, strict=True)
    )


def covers(shape: Shape, regions: Iterable[Region]) -> bool:
    """Whether every value of a tensor is in at least one of the regions, which must be inside it."""
    boxes = [
        box
        for region in regions
        for box in ([region] if isinstance(region, Shard) else _blocks(shape, region.start, region.stop))
    ]
    # The boxes' edges cut the tensor into a grid. Each cell is either inside a box or outside it.
    edges = [
        sorted({0, size, *(at for box in boxes for at in (box.slices[axis].start, box.slices[axis].stop))})
        for axis, size in enumerate(shape)
    ]
    cells = np.zeros([len(each) - 1 for each in edges], np.bool_)
    for box in boxes:
        pairs = zip(edges, box.slices, strict=True)
        cells[tuple(slice(cuts.index(each.start), cuts.index(each.stop)) for cuts, each in pairs)] = True
    return bool(cells.all())


def _blocks(shape: Shape, start: int, stop: int) -> Iterator[Shard]:
    """Cut a flat range into boxes, in order. Each is contiguous in the flattened tensor."""
    if start >= stop:
        return
    if not shape:
        yield Shard((), ())
        return
    row = math.prod(shape[1:])
    while start < stop:
        index, inside = divmod(start, row)
        rows = (stop - start) // row
        if inside == 0 and rows > 0:
            yield Shard((index,) + (0,) * (len(shape) - 1), (rows, *shape[1:]))
            start += rows * row
            continue
        end = min(row, stop - index * row)
        for box in _blocks(shape[1:], inside, end):
            yield Shard((index, *box.offsets), (1, *box.shape))
        start = index * row + end
