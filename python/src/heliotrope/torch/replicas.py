"""Keeps the copies of a tensor on an island's ranks interchangeable, or refuses the loop.

The exchange reads each value from one rank and writes it to all that hold it. Replicas that differ, as in
local SGD, are averaged first. Plain tensor-parallel shards, experts and pipeline stages that reuse a name
would overwrite each other; `replica_evidence.py` identifies them.
"""

from __future__ import annotations

import math
import warnings
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

import numpy as np
import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.parameters import listed
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.regions import Region, Shape, shape_of
from heliotrope.torch.replica_evidence import ReplicaEvidence, sketch_of
from heliotrope.torch.stages import SAME_NAMES
from heliotrope.torch.stored import Stored, stored

# Replicas that compute their own gradients drift apart by rounding. Shards differ as much as they move.
_MAX_DRIFT = 0.01
_ROUNDING = 1e-6

_SHARDS = (
    "Make tensor-parallel shards and experts DTensors (parallelize_module, or DTensor.from_local). "
    f"For pipeline stages: {SAME_NAMES[0].lower()}{SAME_NAMES[1:]}"
)


@dataclass(frozen=True, slots=True)
class _Claim:
    """A rank's part of a tensor."""

    shape: Shape
    regions: tuple[Region, ...]
    is_exchanged: bool


class Replicas:
    """Methods that compare or average are collectives, and raise HELIO-2003 on all ranks."""

    def __init__(self, state: ModelState, ranks: Ranks) -> None:
        self._state, self._ranks = state, ranks
        tensors = self._tensors()
        own: dict[str, _Claim] = {}

        def claim() -> None:
            for name, tensor in tensors.items():
                held = stored(tensor)
                own[name] = _Claim(held.shape, tuple(held.regions()), name in state.trained)

        ranks.together(claim)
        self._claims = ranks.gathered(own)
        ranks.together(self._require_same_shapes)
        # For each tensor that other ranks hold too, the first of them.
        self._first: dict[str, int] = {}
        # Tensors whose copies are sharded differently, and so are compared whole.
        self._whole: set[str] = set()
        for name, mine in own.items():
            holders = {rank: each[name].regions for rank, each in enumerate(self._claims) if name in each}
            held = sum(math.prod(shape_of(each)) for regions in set(holders.values()) for each in regions)
            same = [rank for rank, regions in holders.items() if regions == mine.regions]
            if held > math.prod(mine.shape):
                self._whole.add(name)
                self._first[name] = min(holders)
            elif len(same) > 1 and mine.regions:
                self._first[name] = same[0]
        self._is_needed = any(ranks.gathered(bool(self._first)))
        # Matrices that may be tied to one with another name on another stage.
        self._twins = {
            name
            for name, mine in own.items()
            if mine.is_exchanged and len(mine.shape) > 1 and any(name not in each for each in self._claims)
        }
        self._has_twins = any(ranks.gathered(bool(self._twins)))
        self._previous: dict[str, np.ndarray] = {}
        self._moved: dict[str, float] = defaultdict(float)
        self.evidence = ReplicaEvidence(state, {}, (), ranks)
        # False until :meth:`prove`, if copies started with different values.
        self.is_proven = True

    def compare_at_start(self) -> None:
        """Check all parameters and constant buffers, before the island sends anything.

        Trained tensors that differ get the values of their first rank, as they would get the run's.
        """
        differing = self._differing(self._tensors())
        self._refuse([name for name in differing if not self._may_differ(name)], is_start=True)
        self._equalize(differing, averages=False)
        # A DTensor declares its replicas.
        copies = {
            name: first
            for name, first in self._first.items()
            if self._may_differ(name)
            and first not in (self._ranks.rank, *stored(self._state.trained[name]).mesh_ranks())
        }
        self.evidence = ReplicaEvidence(self._state, copies, differing, self._ranks)
        self.is_proven = not self.evidence.has_unequal_start

    def prove(self) -> None:
        """After the first backward pass, refuse the shards that :meth:`compare_at_start` has made equal."""
        self._refuse(self.evidence.symmetric_shards(), is_start=True)
        self.is_proven = True

    def remember(self) -> None:
        """Note the weights that training starts from."""
        self._previous = self._sketches(self._state.trained)

    def average(self, names: Collection[str]) -> None:
        """Before an upload of `names`, check all trained tensors and average those of `names` that differ."""
        evidence, differing = self.evidence, self._differing(self._state.trained)
        evidence.uploading()
        unaveraged = [name for name in differing if name in evidence.unaveraged]
        shards = [name for name in unaveraged if name in evidence.dependent]
        self._refuse(shards or [name for name in differing if not self._may_differ(name)], is_start=False)
        if unaveraged:
            warnings.warn(
                f"Ranks {self._first[unaveraged[0]]} and {self._ranks.rank} train {listed(unaveraged)} "
                "separately, so the island averages them before each upload. That is correct for local SGD. "
                "Give other tensors a different name on each rank.",
                stacklevel=1,
            )
            evidence.unaveraged &= evidence.dependent
        self._equalize([name for name in differing if name in names], averages=True)
        self._average_statistics()

    @torch.no_grad()
    def _equalize(self, differing: list[str], *, averages: bool) -> None:
        """Give all copies of a tensor their mean, or else the values of their first rank."""
        ranks = self._ranks
        every = ranks.gathered([(name, self._first[name]) for name in differing])
        for name, first in sorted({pair for pairs in every for pair in pairs}):
            if self._first.get(name) != first:
                continue
            local = stored(self._state.trained[name]).local()
            values = local.to("cpu", copy=True, memory_format=torch.contiguous_format)
            if ranks.rank == first:
                claim = self._claims[first][name]
                others = [rank for rank, each in enumerate(self._claims) if each.get(name) == claim][1:]
                if averages:
                    theirs = torch.empty_like(values)
                    # A sum in 16 bits would round at each rank, and can overflow in float16.
                    total = values.to(torch.promote_types(values.dtype, torch.float32))
                    for rank in others:
                        ranks.receive(theirs, rank)
                        total += theirs
                    values.copy_(total.div_(1 + len(others)))
                ranks.exchange([(values, rank) for rank in others], [])
            else:
                if averages:
                    ranks.send(values, first)
                ranks.receive(values, first)
            local.copy_(values)

    @torch.no_grad()
    def _average_statistics(self) -> None:
        """Each data-parallel rank tracks the running statistics of its own batches."""
        state = self._state
        if self._ranks.size == 1 or not any(each.statistic for each in state.exchanged.values()):
            return
        tensors = state.tensors()
        held = {name: stored(tensors[name]) for name in state.statistics}
        own = {(name, tuple(each.regions())): each.local().cpu().numpy() for name, each in held.items()}
        every = self._ranks.gathered(own)
        for key, values in own.items():
            copies = [each[key] for each in every if key in each]
            if any(not np.array_equal(each, values) for each in copies):
                held[key[0]].local().copy_(torch.as_tensor(np.mean(copies, 0, np.float64)))

    def _tensors(self) -> dict[str, torch.Tensor]:
        return {**self._state.trained, **self._state.frozen()} if self._ranks.size > 1 else {}

    def _require_same_shapes(self) -> None:
        me = self._ranks.rank
        for name, mine in self._claims[me].items():
            rank, first = next((rank, each[name]) for rank, each in enumerate(self._claims) if name in each)
            if first.shape != mine.shape:
                what = f"{name} has the shape {first.shape} on rank {rank}, and {mine.shape} on rank {me}."
                raise HelioError("HELIO-2003", what, _SHARDS)
            if first.is_exchanged != mine.is_exchanged:
                what = f"{name} is trainable on only one of the ranks {rank} and {me}."
                raise HelioError(
                    "HELIO-2003", what, "Freeze the same parameters on all ranks that hold them."
                )

    def _sketches(self, tensors: Mapping[str, torch.Tensor]) -> dict[str, np.ndarray]:
        names = [name for name in tensors if name in self._first or name in self._twins]
        sketches = [
            sketch_of(held.whole() if name in self._whole else held.local())
            for name in names
            for held in [stored(tensors[name])]
        ]
        # Read only now, so that the device is awaited once.
        return {name: each.cpu().numpy() for name, each in zip(names, sketches, strict=True)}

    def _differing(self, tensors: Mapping[str, torch.Tensor]) -> list[str]:
        """The tensors that differ from those of their first rank. Reads each copy once, on its device."""
        if not (self._is_needed or self._has_twins):
            return []
        own = self._sketches(tensors)
        every = self._ranks.gathered(own)
        for name in own.keys() & self._previous.keys():
            self._moved[name] = max(self._moved[name], _norm(own[name] - self._previous[name]))
        self._previous = own
        if self._has_twins:
            self._ranks.together(lambda: self._require_untied(own, every))
            self._has_twins = any(self._ranks.gathered(bool(self._twins)))
        return [
            name
            for name, rank in self._first.items()
            if name in own
            and _norm(own[name] - every[rank][name])
            > _MAX_DRIFT * self._moved[name] + _ROUNDING * _norm(own[name])
        ]

    def _refuse(self, shards: list[str], *, is_start: bool) -> None:
        def check() -> None:
            if shards:
                raise _not_replicas(shards, (self._first[shards[0]], self._ranks.rank), is_start=is_start)

        self._ranks.together(check)

    def _may_differ(self, name: str) -> bool:
        """The run overwrites only trained tensors. ZeRO's partitions show no gradients of their own."""
        if name not in self._state.trained or name in self._whole:
            return False
        held = stored(self._state.trained[name])
        return type(held) is Stored or bool(held.mesh_ranks())

    def _require_untied(
        self, own: Mapping[str, np.ndarray], every: Iterable[Mapping[str, np.ndarray]]
    ) -> None:
        """Lossy codecs would pull two copies of a tied weight apart.

        Stages with the same seed also start with equal matrices, but training separates those.
        """
        mine = self._claims[self._ranks.rank]
        elsewhere = {
            sketch.tobytes(): name for each in every for name, sketch in each.items() if name not in mine
        }
        self._twins = {name for name in self._twins if own[name].tobytes() in elsewhere}
        modules = self._state.model.modules() if self._twins else ()
        embeddings = {id(each.weight) for each in modules if isinstance(each, nn.Embedding)}
        for name in sorted(self._twins):
            is_embedding = id(self._state.trained[name]) in embeddings and own[name].any()
            if is_embedding or self._moved[name] > 0:
                raise HelioError(
                    "HELIO-2003",
                    f"{name} equals {elsewhere[own[name].tobytes()]} on another pipeline stage. If they are "
                    "tied, merges would pull them apart.",
                    f"Register the tied weight as {name} on both stages. Otherwise, use another seed.",
                )


def _not_replicas(names: list[str], ranks: tuple[int, int], *, is_start: bool) -> HelioError:
    where = f"ranks {ranks[0]} and {ranks[1]}"
    if is_start:
        return HelioError(
            "HELIO-2003",
            f"The {where} hold different values as {listed(names)}, which would overwrite each other.",
            f"{_SHARDS} For replicas, use DDP or one seed. Name buffers that may differ in local_buffers.",
        )
    return HelioError(
        "HELIO-2003",
        f"Training has made {listed(names)} differ between {where}, which compute each step together, so "
        "they look like shards. No update was sent.",
        f"For replicas, average their gradients, or their weights before the first upload. {_SHARDS} Then "
        "start a new run, because the model's tensors change.",
    )


def _norm(values: np.ndarray) -> float:
    return float(np.linalg.norm(values.astype(np.float64)))
