"""The codec state in a checkpoint, as ranges of flat arrays, which any number of ranks can load."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

import torch

from heliotrope.floats import Floats
from heliotrope.island.partition import Partition
from heliotrope.torch.ranks import Ranks

# An array's number (each fragment's residual, then each one's codec memory), an offset in it, and values.
Part = tuple[int, int, torch.Tensor]


def parts_of(arrays: Sequence[Floats], partition: Partition | None, rank: int) -> list[Part]:
    """Views of a slice owner's codec state."""
    parts: list[Part] = []
    for number, values in enumerate(map(torch.from_numpy, arrays)):
        if values.numel() == 0:
            continue
        if partition is None or partition.slice_elements is None:
            parts.append((number, 0, values))
        else:
            parts += [(number, each.start, values[each.in_owner]) for each in partition.owned(number, rank)]
    return parts


def fill(targets: Sequence[Part], sources: Sequence[Part], ranks: Ranks) -> bool:
    """Copy the ranks' sources into their targets. A collective.

    :returns: whether the sources had all values. The other values are left as they were.
    """
    me = ranks.rank
    listed = ranks.gathered(
        [[(n, at, at + len(each)) for n, at, each in parts] for parts in (targets, sources)]
    )
    # Each range with the first rank that has it, and its index there.
    holders = {
        span: (rank, index)
        for rank in reversed(range(ranks.size))
        for index, span in enumerate(listed[rank][1])
    }
    spans = sorted(holders)
    starts = [span[:2] for span in spans]
    sends, receives, is_complete = [], [], True
    for rank, (wanted, _) in enumerate(listed):
        for index, (number, start, stop) in enumerate(wanted):
            missing = stop - start
            for span in spans[
                max(0, bisect_right(starts, (number, start)) - 1) : bisect_right(starts, (number, stop - 1))
            ]:
                low, high = max(start, span[1]), min(stop, span[2])
                if span[0] != number or low >= high:
                    continue
                missing -= high - low
                holder, held = holders[span]
                source = sources[held][2][low - span[1] : high - span[1]] if holder == me else None
                target = targets[index][2][low - start : high - start] if rank == me else None
                if source is not None and target is not None:
                    target.copy_(source)
                elif source is not None:
                    sends.append((source.cpu(), rank))
                elif target is not None:
                    receives.append((target, holder))
            is_complete = is_complete and missing <= 0
    ranks.exchange(sends, receives)
    return is_complete


def gather_whole(parts: Sequence[Part], count: int, ranks: Ranks) -> list[torch.Tensor]:
    """Rank 0 gets all `count` arrays. A collective."""
    ends = [(number, at + len(values)) for number, at, values in parts]
    sizes = dict(sorted(end for each in ranks.gathered(ends) for end in each))
    numbers = range(count if ranks.is_first else 0)
    own = {number: values for number, _, values in parts if len(values) == sizes[number]}
    arrays = [
        own[number] if number in own else torch.empty(sizes.get(number, 0), dtype=torch.float32, device="cpu")
        for number in numbers
    ]
    fill([(number, 0, array) for number, array in enumerate(arrays)], parts, ranks)
    return arrays
