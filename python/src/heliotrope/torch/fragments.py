"""Reads and writes fragments in a model that is on one device or sharded across ranks.

Only rank 0 holds a whole fragment. Other ranks hold only their own shards.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import torch

from heliotrope.errors import HelioError
from heliotrope.island.shared_memory import Floats
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.copies import BackgroundCopies
from heliotrope.torch.parameters import Shard, local_tensor, shard_of
from heliotrope.torch.ranks import Ranks


class ModelFragments:
    def __init__(
        self,
        named: Mapping[str, torch.Tensor],
        fragments: Sequence[Fragment],
        ranks: Ranks,
        copies: BackgroundCopies | None = None,
    ) -> None:
        self._fragments = fragments
        self._named = named
        self._ranks = ranks
        self._copies = copies
        self._statistics = {
            each.name for fragment in fragments for each in fragment.tensors if each.statistic
        }
        mine = [[shard_of(named[tensor.name]) for tensor in fragment.tensors] for fragment in fragments]
        # Indexed by rank, fragment and tensor.
        self._parts: list[list[list[Shard]]] = ranks.gathered(mine)
        self._is_whole = all(parts == self._parts[0] for parts in self._parts)
        if self._is_whole and any(
            part.shape != tensor.shape
            for fragment, parts in zip(fragments, mine, strict=True)
            for tensor, part in zip(fragment.tensors, parts, strict=True)
        ):
            raise HelioError(
                "HELIO-2003",
                "All ranks hold the same shard of a parameter, and no rank holds the rest.",
                "Shard the model over all ranks of this island.",
            )

    @torch.no_grad()
    def read(self, fragment: int, into: Floats | None) -> bool:
        """Copy a fragment's parameters into `into`, which only rank 0 passes.

        :returns: False if the copy is asynchronous; `copies` then reports its completion
        """
        locals_ = self._locals(fragment)
        if self._is_whole:
            if into is None:
                return True
            if self._copies is not None and self._copies.begin(fragment, locals_, into):
                return False
            for tensor, local in zip(self._fragments[fragment].tensors, locals_, strict=True):
                torch.from_numpy(_shaped(tensor, into)).copy_(local)
            return True
        flat = torch.cat([each.reshape(-1).cpu() for each in locals_])
        if into is None:
            if self._sends(fragment, self._ranks.rank):
                self._ranks.send(flat, 0)
            return True
        self._place(fragment, 0, into, flat)
        for rank in range(1, self._ranks.size):
            if self._sends(fragment, rank):
                part = torch.empty(self._elements(fragment, rank))
                self._ranks.receive(part, rank)
                self._place(fragment, rank, into, part)
        return True

    def received(self, fragment: int, parameters: Floats | None) -> dict[str, torch.Tensor]:
        """Scatter a full fragment from rank 0, and return this rank's shards by name."""
        flat, at = self._part_for_me(fragment, parameters), 0
        parts = {}
        for tensor, local in zip(self._fragments[fragment].tensors, self._locals(fragment), strict=True):
            size = local.numel()
            parts[tensor.name] = flat[at : at + size].view(local.shape).to(local.device)
            at += size
        return parts

    @torch.no_grad()
    def write(
        self, new: dict[str, torch.Tensor], share: float, moved_from: dict[str, torch.Tensor] | None
    ) -> None:
        """θ ← share · θ + (1 − share) · global, or θ ← global + (θ − moved_from).

        Statistics are replaced: a difference added to a variance could make it negative."""
        for name, part in new.items():
            local = local_tensor(self._named[name])
            if name in self._statistics:
                local.copy_(part)
            elif moved_from is not None:
                local.sub_(moved_from[name]).add_(part)
            elif share == 0:
                local.copy_(part)
            else:
                local.mul_(share).add_(part, alpha=1 - share)

    def _locals(self, fragment: int) -> list[torch.Tensor]:
        return [local_tensor(self._named[tensor.name]) for tensor in self._fragments[fragment].tensors]

    def _part_for_me(self, fragment: int, whole: Floats | None) -> torch.Tensor:
        """This rank's flattened shard of a fragment. Only rank 0 passes `whole`."""
        if self._is_whole:
            flat = (
                torch.empty(self._fragments[fragment].elements) if whole is None else torch.from_numpy(whole)
            )
            self._ranks.broadcast(flat)
            return flat
        if whole is None:
            part = torch.empty(self._elements(fragment, self._ranks.rank))
            if part.numel() > 0:
                self._ranks.receive(part, 0)
            return part
        for rank in range(1, self._ranks.size):
            part = self._cut(fragment, rank, whole)
            if part.numel() > 0:
                self._ranks.send(part, rank)
        return self._cut(fragment, 0, whole)

    def _sends(self, fragment: int, rank: int) -> bool:
        """Whether this rank is the first holder of its shard.

        With HSDP, several ranks hold the same shard.
        """
        mine = self._parts[rank][fragment]
        return self._elements(fragment, rank) > 0 and all(
            self._parts[before][fragment] != mine for before in range(rank)
        )

    def _elements(self, fragment: int, rank: int) -> int:
        return sum(int(np.prod(part.shape)) for part in self._parts[rank][fragment])

    def _boxes(self, fragment: int, rank: int, whole: Floats) -> Iterator[Floats]:
        """Views of a rank's shard of each tensor, within the full fragment."""
        for tensor, part in zip(self._fragments[fragment].tensors, self._parts[rank][fragment], strict=True):
            # The ellipsis makes indexing return a view even for a scalar.
            place: Any = (*part.slices, ...)
            yield _shaped(tensor, whole)[place]

    def _cut(self, fragment: int, rank: int, whole: Floats) -> torch.Tensor:
        boxes = [box.reshape(-1) for box in self._boxes(fragment, rank, whole)]
        return torch.from_numpy(np.concatenate(boxes))

    def _place(self, fragment: int, rank: int, into: Floats, flat: torch.Tensor) -> None:
        numbers, at = flat.numpy(), 0
        for box in self._boxes(fragment, rank, into):
            box[...] = numbers[at : at + box.size].reshape(box.shape)
            at += box.size


def _shaped(tensor: Tensor, whole: Floats) -> Floats:
    return whole[tensor.offset : tensor.offset + tensor.elements].reshape(tensor.shape)
