"""The geometry of shards, against NumPy's indexing of a tensor of positions."""

from __future__ import annotations

import math
from itertools import combinations, product

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import numpy as np

from heliotrope.torch.parameters import Shard
from heliotrope.torch.regions import FlatRange, Region, covers, intersections

SHAPE = (3, 2, 4)
FLAT = np.arange(math.prod(SHAPE))
REGIONS = (
    Shard((0, 0, 0), SHAPE),
    Shard((1, 0, 1), (2, 2, 2)),
    Shard((0, 0, 0), (3, 1, 4)),
    Shard((0, 1, 0), (3, 1, 4)),
    Shard((3, 0, 0), (0, 2, 4)),
    FlatRange(0, 13),
    FlatRange(13, 24),
    FlatRange(3, 22),
)


def values_of(region: Region) -> np.ndarray:
    return (
        FLAT.reshape(SHAPE)[region.slices] if isinstance(region, Shard) else FLAT[region.start : region.stop]
    )


def test_intersections_pair_each_shared_value_once() -> None:
    for region, (start, stop) in product(REGIONS, combinations(range(FLAT.size + 1), 2)):
        local, found = values_of(region), []
        for each in intersections(SHAPE, region, start, stop):
            block = FLAT[each.start : each.start + math.prod(each.block)].reshape(each.block)
            assert block[each.in_block].tolist() == local[each.in_local].tolist()
            found += local[each.in_local].flatten().tolist()
        assert found == [value for value in local.flat if start <= value < stop]


def test_regions_cover_a_tensor_if_no_value_is_missing() -> None:
    for regions in combinations(REGIONS, 3):
        held = {value for region in regions for value in values_of(region).flat}
        assert covers(SHAPE, regions) == (len(held) == FLAT.size)
