"""Proves that the ranks of an island hold equal values wherever they claim to hold the same ones.

The exchange reads each value from one rank and writes it to all that hold it. Plain tensor-parallel shards,
experts and pipeline stages that reuse a name would overwrite each other.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import numpy as np
import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.parameters import listed
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.regions import Region, Shape, shape_of
from heliotrope.torch.stages import SAME_NAMES
from heliotrope.torch.stored import Stored, stored

# Replicas that compute their own gradients drift apart by rounding. Shards differ as much as they move.
_MAX_DRIFT = 0.01
_ROUNDING = 1e-6
# A prime, so that the sums do not follow the columns of a matrix.
_SUMS = 1021
_SKETCH = 32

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
    """All methods are collectives, and raise HELIO-2003 on all ranks."""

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

    def compare_at_start(self) -> dict[str, int]:
        """Check all parameters and constant buffers, before the island sends anything.

        :returns: for `UnequalStart`, the trained tensors that differ and may still be replicas
        """
        return self._compare(self._tensors(), is_start=True)

    def remember(self) -> None:
        """Note the weights that training starts from."""
        self._previous = self._sketches(self._state.trained)

    def require_equal(self) -> None:
        """Check the trained parameters. Reads each replicated tensor once, on its device."""
        self._compare(self._state.trained, is_start=False)

    @torch.no_grad()
    def average_statistics(self) -> None:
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

    def _compare(self, tensors: Mapping[str, torch.Tensor], *, is_start: bool) -> dict[str, int]:
        if not (self._is_needed or self._has_twins):
            return {}
        own = self._sketches(tensors)
        every = self._ranks.gathered(own)
        for name in own.keys() & self._previous.keys():
            self._moved[name] = max(self._moved[name], _norm(own[name] - self._previous[name]))
        self._previous = own
        differing = {
            name: rank
            for name, rank in self._first.items()
            if name in own
            and _norm(own[name] - every[rank][name])
            > _MAX_DRIFT * self._moved[name] + _ROUNDING * _norm(own[name])
        }

        def check() -> None:
            if wrong := [name for name in differing if not (is_start and self._may_start_unequal(name))]:
                raise not_replicas(wrong, (differing[wrong[0]], self._ranks.rank), is_start=is_start)
            self._require_untied(own, every)

        self._ranks.together(check)
        if self._has_twins:
            self._has_twins = any(self._ranks.gathered(bool(self._twins)))
        return differing

    def _may_start_unequal(self, name: str) -> bool:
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


def not_replicas(names: list[str], ranks: tuple[int, int], *, is_start: bool) -> HelioError:
    where = f"ranks {ranks[0]} and {ranks[1]}"
    if is_start:
        return HelioError(
            "HELIO-2003",
            f"The {where} hold different values as {listed(names)}, which would overwrite each other.",
            f"{_SHARDS} For replicas, use DDP or one seed. Name buffers that may differ in local_buffers.",
        )
    return HelioError(
        "HELIO-2003",
        f"Training has made {listed(names)} differ between {where}, so they are not replicas. No update was "
        "sent.",
        f"If they should be, average their gradients, as DDP does. {_SHARDS} Then start a new run, because "
        "the model's tensors change.",
    )


def sketch_of(tensor: torch.Tensor) -> torch.Tensor:
    """A linear projection of all values onto a few numbers, which roughly preserves distances."""
    flat = (torch.view_as_real(tensor) if tensor.is_complex() else tensor).reshape(-1).float()
    body = len(flat) - len(flat) % _SUMS
    sums = flat.new_zeros(_SKETCH**2)
    sums[:_SUMS] = flat[:body].view(-1, _SUMS).sum(0)
    sums[: len(flat) - body] += flat[body:]
    # Masks hold infinities.
    sums = sums.nan_to_num(0.0, 1e30, -1e30)
    weights = torch.arange(len(sums), dtype=torch.float32, device=sums.device).square().cos()
    return (sums * weights).view(-1, _SKETCH).sum(0)


def _norm(values: np.ndarray) -> float:
    return float(np.linalg.norm(values.astype(np.float64)))
