"""Combines the ranks' reports, so that each token counts once.

Ranks with the same data-parallel rank and the same inputs work on one batch, as in tensor parallelism. Ranks
that receive activations are later pipeline stages of a batch that another rank has counted.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Any

import torch
import torch.distributed as dist
from torch import nn

from heliotrope.island.calls import Work
from heliotrope.torch.forward_hooks import before_forward
from heliotrope.torch.optimizers import ZeroStep
from heliotrope.torch.parameters import is_of_library, local_tensor, plain_name
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.stages import Stages, stages_of
from heliotrope.torch.stored import stored
from heliotrope.torch.tokens import has_activations, is_training_pass

# Values of each input that identify a batch.
_MAX_SAMPLED = 4096


@dataclass(frozen=True, slots=True)
class _Report:
    work: Work
    # A checksum of the model's inputs since the last report; None if there were none.
    checksum: int | None
    is_later_stage: bool
    computes_loss: bool


class DataParallel:
    """The constructor and all methods but `close` are collectives."""

    def __init__(
        self, model: nn.Module, optimizers: Sequence[object], ranks: Ranks, *, reads_inputs: bool = True
    ) -> None:
        self._ranks = ranks
        known = model.replica if isinstance(model, Stages) else None
        replica = _replica(model, optimizers) if known is None else known
        names = ranks.gathered({plain_name(name) for name, _ in model.named_parameters()})
        # Ranks whose parameters are connected by common names form one stage.
        self._stages = _components(names)
        self.is_pipeline = any(each != names[0] for each in names)
        self._replicas = ranks.gathered(replica)
        # The lowest rank that shares a DTensor with each rank.
        self._meshes = ranks.gathered(0 if known is not None else _first_rank_of_mesh(model, ranks))
        are_all_distinct = None not in self._replicas and len(set(self._replicas)) == ranks.size
        device = next(model.parameters(), torch.empty(0)).device
        self._checksum = torch.zeros((), dtype=torch.int64, device=device)
        self._has_inputs = self._has_activations = False
        self._computes_loss = False
        self._hooks = []
        if reads_inputs and known is None and ranks.size > 1 and not are_all_distinct:
            self._hooks = [hook for each in stages_of(model) for hook in before_forward(each, self._see)]

    def combined(self, own: Work) -> Work:
        """The island's work: its tokens, and the mean loss of the ranks that compute one."""
        if self._ranks.size == 1:
            return own
        checksum = int(self._checksum) if self._has_inputs else None
        # Ranks without a loss, such as a pipeline's early stages, report a placeholder: 0, -1 or NaN.
        self._computes_loss |= math.isfinite(own.loss) and not own.loss.is_integer()
        is_later_stage = self._has_activations and checksum is None
        reports = self._ranks.gathered(_Report(own, checksum, is_later_stage, self._computes_loss))
        self._checksum.zero_()
        self._has_inputs = self._has_activations = False
        counting = [rank for rank, each in enumerate(reports) if each.work.tokens > 0]
        counting = [rank for rank in counting if not reports[rank].is_later_stage] or counting
        stages: dict[int, dict[Hashable, int]] = defaultdict(dict)
        for rank in counting:
            report, batches = reports[rank], stages[self._stages[rank]]
            batch = self._place(rank) if report.checksum is None else (self._replicas[rank], report.checksum)
            batches[batch] = max(batches.get(batch, 0), report.work.tokens)
        works = [each.work for each in reports]
        reported = [each for each in reports if each.work.loss != 0]
        # A real loss may be a whole number too, especially in bfloat16.
        losses = [each.work.loss for each in reported if each.computes_loss] or [
            each.work.loss for each in reported if each.work.loss != -1
        ]
        return replace(
            own,
            tokens=max((sum(batches.values()) for batches in stages.values()), default=0),
            loss=fmean(losses or [min(each.loss for each in works)]),
            grad_norm=next((each.grad_norm for each in works if each.grad_norm != 0), 0.0),
        )

    def evaluated(self, loss_sum: float, tokens: int) -> list[tuple[float, int]]:
        """The ranks' results, without those that repeat the result of another rank of the same replica."""
        results = self._ranks.gathered((loss_sum, tokens))
        return list({(self._place(rank), *each): each for rank, each in enumerate(results)}.values())

    def close(self) -> None:
        for hook in self._hooks:
            hook.remove()

    def _place(self, rank: int) -> Hashable:
        return "place", self._replicas[rank], self._meshes[rank]

    def _see(self, module: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        if not is_training_pass(module):
            return
        if self.is_pipeline and has_activations(args, kwargs):
            self._has_activations = True
            return
        for tensor in _tensors_in((args, kwargs)):
            flat = local_tensor(tensor).reshape(-1)
            sampled = flat[:: len(flat) // _MAX_SAMPLED + 1]
            # Integer sums are the same on every device.
            bits = (sampled.real if sampled.is_complex() else sampled).float().view(torch.int32).long()
            weights = torch.arange(1, len(bits) + 1, device=bits.device).square()
            self._checksum.mul_(31).add_((bits * weights).sum().to(self._checksum.device))
            self._has_inputs = True


def _tensors_in(value: object) -> Iterable[torch.Tensor]:
    if isinstance(value, torch.Tensor):
        return [value] if value.layout == torch.strided and not value.is_nested else []
    if isinstance(value, dict):
        value = list(value.values())
    return [found for each in value for found in _tensors_in(each)] if isinstance(value, list | tuple) else []


def _replica(model: nn.Module, optimizers: Sequence[object]) -> int | None:
    """The data-parallel rank, if DDP, FSDP2 or DeepSpeed says so."""
    for optimizer in optimizers:
        if isinstance(optimizer, ZeroStep):
            return optimizer.replica
    # Experts have a smaller data-parallel group than the rest.
    found: list[tuple[int, int]] = []
    modules: list[Any] = [module for stage in stages_of(model) for module in stage.modules()]
    for module in modules:
        if isinstance(module, nn.parallel.DistributedDataParallel):
            found.append((module.process_group.size(), module.process_group.rank()))
        elif is_of_library(module, "deepspeed", "DeepSpeedEngine"):
            found.append((module.dp_world_size, dist.get_rank(module.data_parallel_group)))
        elif hasattr(module, "_get_fsdp_state"):
            state = module._get_fsdp_state()
            groups = (
                state._fsdp_param_groups
                if hasattr(state, "_fsdp_param_groups")
                else [state._fsdp_param_group]
            )
            for mesh in (group.mesh_info.mesh for group in groups if group is not None):
                # Context-parallel ranks may each get a whole batch, so only their inputs can tell.
                if any("cp" in name.split("_") for name in mesh.mesh_dim_names or ()):
                    return None
                found.append((mesh.size(), mesh.mesh.flatten().tolist().index(dist.get_rank())))
    return max(found)[1] if found else None


def _first_rank_of_mesh(model: nn.Module, ranks: Ranks) -> int:
    return min([ranks.rank, *(rank for each in model.parameters() for rank in stored(each).mesh_ranks())])


def _components(names: Sequence[set[str]]) -> list[int]:
    """For each set, the first set that is connected to it through common names."""
    labels = list(range(len(names)))
    first: dict[str, int] = {}
    for number, each in enumerate(names):
        joined = {labels[first.setdefault(name, number)] for name in each} | {labels[number]}
        labels = [min(joined) if label in joined else label for label in labels]
    return labels
