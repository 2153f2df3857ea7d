"""Decides whether an island's ranks shard. Replicas communicate less, so they are preferred."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import torch
import torch.distributed as dist

from heliotrope.builtin import devices
from heliotrope.builtin.memory_estimate import can_shard
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.plan import Workload, fits
from heliotrope.builtin.ranks import Ranks
from heliotrope.builtin.sharding.lockstep import Lockstep
from heliotrope.torch.ranks import Ranks as CpuRanks

# FSDP2 takes a second to import, so only a run that shards does.
if TYPE_CHECKING:
    from heliotrope.builtin.sharding.model import ShardedModel


@dataclass(frozen=True)
class Choice:
    workload: Workload
    # A sentence on why the ranks do not shard although they should; otherwise empty.
    obstacle: str = ""


def choose_sharding(
    job: Mapping[str, Any],
    workload_of: Callable[..., Workload],
    device: torch.device,
    free_bytes: int,
    ranks: Ranks,
) -> Choice:
    """All ranks choose alike. A collective.

    :param workload_of: takes `sharded`, and returns the sizes on this rank
    """
    whole = workload_of(sharded=False)
    if not can_shard(job, ranks.count) or all(ranks.gather(fits(job, whole, device, free_bytes))):
        return Choice(whole)
    sharded = workload_of(sharded=True)
    # With few blocks or large embeddings, the gathered weights can outweigh the saving.
    if sharded.state_bytes >= whole.state_bytes:
        return Choice(whole)
    if all(ranks.gather(_has_fsdp())):
        return Choice(sharded)
    return Choice(whole, f"PyTorch {torch.__version__} is too old to shard the model; version 2.16 can.")


def sharded_model(
    model: torch.nn.Module, device: torch.device, group: dist.ProcessGroup | None
) -> ShardedModel:
    """Prepares a model on the meta device for sharding. A collective."""
    from heliotrope.builtin.sharding.model import ShardedModel

    assert isinstance(model, LanguageModel)
    assert group is not None
    lockstep = Lockstep(CpuRanks(devices.RANK_TIMEOUT_S), devices.is_out_of_memory)
    return ShardedModel(model, device, group, lockstep)


def _has_fsdp() -> bool:
    """Whether FSDP2 can recover from a failed pass, and reduce gradients that some ranks lack."""
    from torch.distributed.fsdp import FSDPModule

    return all(hasattr(FSDPModule, name) for name in ("reset_iter_state", "set_reduce_scatter_unused_params"))
