"""Reads and writes a run's fragments in a model that lies on one device, or in parts on several ranks.

A fragment passes through rank 0 alone: each rank has its own part in memory, and no other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import torch

from heliotrope.errors import HelioError
from heliotrope.island.shared import Floats
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.copies import BackgroundCopies
from heliotrope.torch.parameters import Part, local_of, part_of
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
        mine = [[part_of(named[tensor.name]) for tensor in fragment.tensors] for fragment in fragments]
        # By rank, fragment and tensor.
        self._parts: list[list[list[Part]]] = ranks.gathered(mine)
        self._is_whole = all(parts == self._parts[0] for parts in self._parts)
        if self._is_whole and any(
            part.shape != tensor.shape
            for fragment, parts in zip(fragments, mine, strict=True)
            for tensor, part in zip(fragment.tensors, parts, strict=True)
        ):
            raise HelioError(
                "HELIO-2003",
                "Every rank has the same part of a parameter, and nobody has the rest.",
                "Shard the model over all ranks of this island.",
            )

    @torch.no_grad()
    def read(self, fragment: int, into: Floats | None) -> bool:
        """Copies where the model is with a fragment. Only rank 0 gives an array.

        :returns: whether the copy is there; a GPU makes it beside training, and `copies` tells when it has"""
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
        """What this rank has of a fragment's parameters, by name. Only rank 0 gives an array, of all of
        them."""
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
            local = local_of(self._named[name])
            if name in self._statistics:
                local.copy_(part)
            elif moved_from is not None:
                local.sub_(moved_from[name]).add_(part)
            elif share == 0:
                local.copy_(part)
            else:
                local.mul_(share).add_(part, alpha=1 - share)

    def _locals(self, fragment: int) -> list[torch.Tensor]:
        return [local_of(self._named[tensor.name]) for tensor in self._fragments[fragment].tensors]

    def _part_for_me(self, fragment: int, whole: Floats | None) -> torch.Tensor:
        """This rank's numbers of a fragment, of which rank 0 has all."""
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
        """Whether a rank has what no rank before it has (with replicas of shards, several have the same)."""
        mine = self._parts[rank][fragment]
        return self._elements(fragment, rank) > 0 and all(
            self._parts[before][fragment] != mine for before in range(rank)
        )

    def _elements(self, fragment: int, rank: int) -> int:
        return sum(int(np.prod(part.shape)) for part in self._parts[rank][fragment])

    def _boxes(self, fragment: int, rank: int, whole: Floats) -> Iterator[Floats]:
        """Of each tensor what a rank has of it, in the array of the whole fragment."""
        for tensor, part in zip(self._fragments[fragment].tensors, self._parts[rank][fragment], strict=True):
            # With an ellipsis a single number is a view, too.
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
