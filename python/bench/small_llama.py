"""A randomly initialized Llama and learnable synthetic text, shared by the benchmarks."""

from __future__ import annotations

import os

import torch
import torch.distributed as dist
import torch.nn.functional as F  # noqa: N812
from torch import nn

from heliotrope.builtin.models.families import build_model

VOCABULARY = 2048


def llama(layers: int, width: int, context: int, vocabulary: int = VOCABULARY) -> nn.Module:
    job = {
        "model": {"architecture": "llama", "layers": layers, "width": width, "heads": max(1, width // 64)},
        "context": context,
        "inner": {"recompute": False},
    }
    model = build_model(job, vocabulary, [], 0)
    for name, parameter in model.named_parameters():
        if "norm" in name:
            nn.init.ones_(parameter)
        else:
            nn.init.normal_(parameter, std=0.02)
    return model


def batch(number: int, rows: int, context: int, vocabulary: int = VOCABULARY) -> torch.Tensor:
    """Rows of context + 1 tokens, in which each token has two possible successors."""
    draw = torch.Generator().manual_seed(number)
    tokens = [torch.randint(0, vocabulary, (rows, 1), generator=draw)]
    for _ in range(context):
        tokens.append((tokens[-1] * 7 + torch.randint(1, 3, (rows, 1), generator=draw)) % vocabulary)
    return torch.cat(tokens, 1)


def loss_of(model: nn.Module, ids: torch.Tensor) -> torch.Tensor:
    return F.cross_entropy(model(ids[:, :-1]).flatten(0, 1), ids[:, 1:].flatten())


def join_ranks() -> int:
    """Initialize the process group under torchrun, and return this process's rank (0 without torchrun)."""
    if "RANK" not in os.environ:
        return 0
    dist.init_process_group("gloo")
    return dist.get_rank()


def sharded(model: nn.Module) -> nn.Module:
    """Shard with FSDP2 if there is a process group."""
    if dist.is_initialized():
        from torch.distributed.device_mesh import init_device_mesh
        from torch.distributed.fsdp import fully_shard

        fully_shard(model, mesh=init_device_mesh("cpu", (dist.get_world_size(),)))
    return model
