"""Estimates the memory that training a model needs. The model may be on the meta device."""

from __future__ import annotations

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from torch import nn

from heliotrope import _platform
from heliotrope.builtin.models.cnn import Cnn
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dense, kinds_of
from heliotrope.builtin.models.nf4 import has_nf4
from heliotrope.builtin.plan import Activations, Workload
from heliotrope.builtin.weights import frozen_bytes
from heliotrope.errors import HelioError


def has_records(job: Mapping[str, Any]) -> bool:
    """Whether each row of a batch is one record, instead of a window of a long text."""
    return job.get("data", {}).get("packing") is False


def workload_of(
    model: nn.Module,
    job: Mapping[str, Any],
    example: tuple[int, ...],
    base: Path | None,
    *,
    ranks: int,
    fused_attention: bool = True,
) -> Workload:
    # DPO's reference model shares the frozen weights, and has its own 16-bit copy of the trained ones.
    trained = sum(
        p.numel() for name, p in model.named_parameters() if p.requires_grad and ".lora_" not in name
    )
    reference_bytes = 2 * trained if "dpo" in job else 0
    return Workload(
        is_text=not example,
        ranks=ranks,
        parameters=sum(p.numel() for p in model.parameters()),
        state_bytes=state_bytes(model, job) + reference_bytes,
        base_bytes=frozen_bytes(model, None if reference_bytes else base, quantized=False),
        quantized_base_bytes=frozen_bytes(model, base, quantized=True),
        activations=activations_of(model, job, example, fused_attention=fused_attention),
        four_bit_base_bytes=frozen_bytes(model, base, quantized=True, four_bit=True) if has_nf4() else 0,
        compiles=isinstance(model, LanguageModel) and model.compiles and not has_records(job),
    )


def state_bytes(model: nn.Module, job: Mapping[str, Any]) -> int:
    """Trainable parameters, their gradients, optimizer state, and FedProx or SCAFFOLD terms."""
    inner, outer, kinds = job["inner"], job["outer"], kinds_of(model)
    copies = 2 + bool(outer["proximal"]) + (outer["strategy"] == "scaffold")

    def moments(name: str) -> int:
        if inner["optimizer"] == "muon" and kinds[name].role == "matrix":
            return 1 + ("slowMomentum" in inner)
        return 1 if inner["optimizer"] == "sgd" else 2

    return sum(
        4 * p.numel() * (copies + moments(name)) for name, p in model.named_parameters() if p.requires_grad
    )


def activations_of(
    model: nn.Module, job: Mapping[str, Any], example: tuple[int, ...], *, fused_attention: bool = True
) -> Activations:
    if isinstance(model, LanguageModel):
        # DPO keeps both records of a pair.
        width, row_bytes = model.head.width, 4 * job["context"] * (2 if "dpo" in job else 1)
        masks = 2 * width if job["inner"]["dropout"] > 0 else 0
        # The attention weights, and while a block computes, the scores and their gradient.
        scores = 0 if fused_attention else model.fused_heads * job["context"]
        # Logits, their log-softmax and its gradient. Chunks of logits do not grow with the micro-batch.
        logits = 0 if model.chunks_logits else 3 * model.head.rows
        return Activations(
            layers=model.layer_count,
            layer_bytes=row_bytes * (model.saved_per_token + masks + scores),
            input_bytes=row_bytes * width,
            other_bytes=row_bytes * (4 * width + logits + 2 * scores),
        )
    floats = math.prod(example) + sum(3 * each.outputs for each in model.modules() if isinstance(each, Dense))
    if isinstance(model, Cnn):
        # Each stage keeps about three tensors, and quarters the pixels.
        pixels = math.prod(example[1:])
        floats += sum(
            3 * len(conv.get_parameter("weight")) * pixels // 4**i for i, conv in enumerate(model.conv)
        )
    return Activations(layers=0, layer_bytes=4 * floats)


def require_host_memory(needed_bytes: int) -> None:
    """Linux kills a process that overcommits memory, so refuse what can never fit.

    :raises HelioError: HELIO-2003
    """
    limit_bytes = _platform.host_memory().limit_bytes
    if needed_bytes > limit_bytes:
        raise HelioError(
            "HELIO-2003",
            f"Training would run out of memory: the weights and optimizer state need "
            f"{needed_bytes / 1e9:.1f} GB, and this process can use {limit_bytes / 1e9:.1f} GB.",
            "Use a machine with more memory. The run's host can use model.lora or a smaller model.",
        )
