"""A randomly initialized Llama for `gpu_loop.py`."""

from __future__ import annotations

import torch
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


def loss_of(model: nn.Module, ids: torch.Tensor) -> torch.Tensor:
    return F.cross_entropy(model(ids[:, :-1]).flatten(0, 1), ids[:, 1:].flatten())
