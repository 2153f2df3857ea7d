"""Estimates the memory that training a model needs. The model may be on the meta device.

`src/api/plan/engine-memory.ts` repeats the terms of a GPU for hosts and markets. A test holds the two equal.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from torch import nn

from heliotrope import _platform
from heliotrope.builtin import devices
from heliotrope.builtin.losses import chunk_logits
from heliotrope.builtin.models.attention import chunk_scores, chunked_modules
from heliotrope.builtin.models.base_file import stored_form
from heliotrope.builtin.models.cnn import Cnn
from heliotrope.builtin.models.experts import FrozenExperts, holds_experts
from heliotrope.builtin.models.frozen import block_weights
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dense, kinds_of
from heliotrope.builtin.models.nf4 import has_nf4
from heliotrope.builtin.models.safe_config import size_of
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.builtin.models.weights import frozen_bytes, streamable_weights
from heliotrope.builtin.plan import Activations, Workload
from heliotrope.errors import HelioError

# Share of the host's memory that offloaded checkpoints may ask for. Pinned sizes round up to a power of two.
_OFFLOAD_SHARE = 0.4
# Shares of a block's float32 activation bytes: the activations in half precision, and their gradients.
_HALF_SHARE, _GRADIENT_SHARE = 0.56, 0.17
# In place of the first, if the residual stream has 16 bits too.
_BFLOAT16_SHARE = 0.5
# More is in transit per token and channel if a matrix is dequantized in parts, whose products are summed in
# float32, and if tokens are copied to their experts.
_BYTES_PER_WIDEST, _BYTES_PER_ROUTED = 9, 7
# At the peak of one chunk, with the copies in other types and the gradients.
_BYTES_PER_LOGIT, _BYTES_PER_SCORE = 8, 16
_LAYER_NUMBER = re.compile(r"\.(\d+)\.")


def has_records(job: Mapping[str, Any]) -> bool:
    """Whether each row of a batch is one record, instead of a window of a long text."""
    return job.get("data", {}).get("packing") is False


def can_shard(job: Mapping[str, Any], ranks: int) -> bool:
    """Whether the ranks can pool their memory. A frozen base is quantized or streamed instead."""
    model = job["model"]
    return (
        ranks > 1 and model["architecture"] not in ("mlp", "cnn") and not {"lora", "classifier"} & set(model)
    )


def workload_of(
    model: nn.Module,
    job: Mapping[str, Any],
    example: tuple[int, ...],
    base: Path | None,
    device: torch.device,
    *,
    ranks: int,
    alone: bool = False,
    sharded: bool = False,
) -> Workload:
    """The sizes on each device.

    :param alone: assume that no other program uses the host's memory
    :param sharded: the ranks divide the weights, gradients and optimizer state among them
    """
    # DPO's reference model shares the frozen weights, and has its own 16-bit copy of the trained ones.
    trained = sum(
        p.numel() for name, p in model.named_parameters() if p.requires_grad and ".lora_" not in name
    )
    reference_bytes, own_bytes = 2 * trained if "dpo" in job else 0, state_bytes(model, job)
    if sharded:
        block, outside = _sharding_units(model)
        # Gathered float32 weights, their gradients, and the buffers of collectives and of Muon.
        own_bytes = math.ceil(own_bytes / ranks) + 4 * (3 * outside + 5 * block)
        # The reference's blocks are streamed.
        reference_bytes = 2 * (outside + 2 * block) if "dpo" in job else 0
    activations = activations_of(model, job, example, fused_attention=devices.has_fused_attention(device))
    if device.type != "cpu" and isinstance(model, LanguageModel):
        activations = _on_gpu(activations, model, job, device, sharded=sharded)
    stored_bytes, half_bytes = (frozen_bytes(model, file, quantized=False) for file in (base, None))
    form, layer_weights = stored_form(job, base), streamable_weights(model)
    weight_bytes: float = 4 if not reference_bytes and stored_bytes > 1.5 * half_bytes else 2
    if form.weight_bytes is not None:
        weight_bytes = form.weight_bytes
        stored_bytes = half_bytes = half_bytes - int((2 - weight_bytes) * sum(layer_weights))
    host = _platform.host_memory()
    host_bytes = host.limit_bytes if alone else host.available_bytes
    return Workload(
        is_text=not example or isinstance(model, TaskModel),
        ranks=ranks,
        parameters=sum(p.numel() for p in model.parameters()),
        state_bytes=own_bytes + reference_bytes,
        base_bytes=half_bytes if reference_bytes else stored_bytes,
        quantized_base_bytes=frozen_bytes(model, base, quantized=True),
        activations=activations,
        four_bit_base_bytes=frozen_bytes(model, base, quantized=True, four_bit=True) if has_nf4() else 0,
        layer_weights=layer_weights,
        stored_weight_bytes=weight_bytes,
        # An Apple GPU shares the host's memory, and the passes of RL do not offload.
        offload_bytes=0 if device.type == "mps" or "rl" in job else _OFFLOAD_SHARE * host_bytes / ranks,
        sharded=sharded,
        stored_formats=form.formats,
    )


def _sharding_units(model: nn.Module) -> tuple[int, int]:
    """The parameters of the largest block, and those outside the blocks."""
    sizes: Counter[str | None] = Counter()
    for name, parameter in model.named_parameters():
        found = _LAYER_NUMBER.search(name)
        sizes[found and found[1]] += parameter.numel()
    outside = sizes.pop(None, 0)
    return max(sizes.values(), default=0), outside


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
        if chunked_modules(model):
            # `saved_per_token` counts three copies of the scores, which chunks do not keep.
            scores = -3 * size_of(model.settings, "num_attention_heads") * job["context"]
        return Activations(
            layers=model.layer_count,
            layer_bytes=row_bytes * (model.saved_per_token - _unsaved_floats(model, job) + masks + scores),
            input_bytes=row_bytes * width,
            other_bytes=row_bytes * (4 * width + 2 * max(0, scores)),
            row_tokens=job["context"],
        )
    if isinstance(model, TaskModel):
        classifier, layers = job["model"]["classifier"], model.layer_count
        tokens = job["context"] if classifier["input"] == "text" else 1
        row_bytes = 4 * tokens * classifier["activations"]
        layer_bytes = row_bytes // max(1, layers)
        # A block's input is about a twentieth of its activations.
        return Activations(layers, layer_bytes, input_bytes=layer_bytes // 20, row_tokens=tokens)
    floats = math.prod(example) + sum(3 * each.outputs for each in model.modules() if isinstance(each, Dense))
    if isinstance(model, Cnn):
        # Each stage keeps about three tensors, and quarters the pixels.
        pixels = math.prod(example[1:])
        floats += sum(
            3 * len(conv.get_parameter("weight")) * pixels // 4**i for i, conv in enumerate(model.conv)
        )
    return Activations(layers=0, layer_bytes=4 * floats)


def _expert_stacks(model: nn.Module) -> list[torch.Size]:
    """The shapes of one layer's stacked experts, before or after they are loaded."""
    for path, module in model.named_modules():
        shapes = [
            p.shape for name, p in module.named_parameters(path, recurse=False) if holds_experts(name, p)
        ]
        for each in module.children():
            if isinstance(each, FrozenExperts):
                shapes.append(each.matrices[0].source.shape)
        if shapes:
            return shapes
    return []


def _routed_channels(model: LanguageModel) -> int:
    """Over a token's experts: the model's width, which each projection reads or writes, and their own."""
    if not (stacks := _expert_stacks(model)):
        return 0
    active = size_of(model.settings, "num_experts_per_tok") or size_of(model.settings, "top_k_experts") or 1
    width = model.head.width
    return active * (width + min(math.prod(shape[1:]) // width for shape in stacks))


def _unsaved_floats(model: LanguageModel, job: Mapping[str, Any]) -> int:
    """`saved_per_token` counts the inputs of experts, which only their own gradients need."""
    lora = job["model"].get("lora")
    return 0 if lora is None or lora.get("experts") else int(1.5 * _routed_channels(model))


def _on_gpu(
    plain: Activations, model: LanguageModel, job: Mapping[str, Any], device: torch.device, *, sharded: bool
) -> Activations:
    """Add what a CPU's fixed reserve covers, and what half precision saves. The factors follow traces."""
    context = job["context"]
    tokens = context * (2 if "dpo" in job else 1)
    settings = getattr(model, "settings", None)
    is_eager = getattr(settings, "_attn_implementation", None) == "eager"
    window = (settings and size_of(settings, "sliding_window")) or math.inf
    # `transformers` builds a mask for each kind of layer. Fused attention needs one only for a window, and
    # then saves it in each layer.
    pairs = tokens * context if is_eager or window <= context else 0
    layer_bytes = plain.layer_bytes + (0 if is_eager else 4 * pairs)
    # Dequantizing needs the values and their scaled copy.
    matrices = {name: p.shape[-2:] for name, p in model.named_parameters() if p.ndim > 1}
    block_bytes = 2 * min(block_weights(device), max(map(math.prod, matrices.values())))
    logits = min(chunk_logits(device), tokens * job["batch"] * model.head.rows)
    loss_bytes = block_bytes + _BYTES_PER_LOGIT * logits * (2 if "rl" in job or model.head.logit_cap else 1)
    if chunked_modules(model):
        scores = size_of(settings, "num_attention_heads") * context * tokens * job["batch"]
        # The MLP, which holds most of a block's activations, has not run yet, or is done.
        loss_bytes = max(loss_bytes, _BYTES_PER_SCORE * min(chunk_scores(device), scores))
    # Autocast keeps a 16-bit copy of each trained weight. A sharded model casts again in the backward pass.
    cast_bytes = 0 if sharded else 2 * sum(p.numel() for p in model.parameters() if p.requires_grad)
    in_parts = [
        max(shape)
        for name, shape in matrices.items()
        if _LAYER_NUMBER.search(name) and math.prod(shape) > block_weights(device)
    ]
    transit_bytes = max(
        int(_GRADIENT_SHARE * plain.layer_bytes),
        _BYTES_PER_WIDEST * tokens * max(in_parts, default=0),
        _BYTES_PER_ROUTED * tokens * _routed_channels(model),
    )
    # An RL learner computes in float32. Unfused attention keeps its scores in float32.
    keeps_float32 = "rl" in job or not devices.has_fused_attention(device)
    on_gpu = replace(
        plain,
        layer_bytes=layer_bytes,
        half_layer_bytes=0 if keeps_float32 else int(_HALF_SHARE * layer_bytes),
        other_bytes=plain.other_bytes + (8 if is_eager else 3) * pairs + transit_bytes,
        block_work_bytes=block_bytes + cast_bytes,
        loss_work_bytes=loss_bytes + cast_bytes,
    )
    if keeps_float32 or not model.has_half_stream:
        return on_gpu
    in_bfloat16 = replace(
        on_gpu,
        half_layer_bytes=int(_BFLOAT16_SHARE * layer_bytes),
        input_bytes=plain.input_bytes // 2,
        other_bytes=on_gpu.other_bytes - plain.other_bytes // 2,
    )
    return replace(on_gpu, in_bfloat16=in_bfloat16)


def memory_remedy(job: Mapping[str, Any]) -> str:
    """Advice on saving memory, without the settings that are already in use."""
    model = job["model"]
    is_text = model["architecture"] not in ("mlp", "cnn") and "images" not in job.get("data", {})
    remedies = ["shorten sequenceLength"] if is_text else []
    if "config" in model and "lora" not in model:
        remedies.append("use model.lora")
    # Without the key, a GPU has already tried NF4.
    if "lora" in model and model.get("quantization") in ("none", "int8") and "rl" not in job:
        remedies.append("set model.quantization to nf4")
    return f"The run's host can {' or '.join([*remedies, 'choose a smaller model'])}."


def require_host_memory(needed_bytes: int, job: Mapping[str, Any] | None = None) -> None:
    """Linux kills a process that overcommits memory, so refuse what can never fit.

    :raises HelioError: HELIO-2003
    """
    limit_bytes = _platform.host_memory().limit_bytes
    if needed_bytes > limit_bytes:
        raise HelioError(
            "HELIO-2003",
            f"Training would run out of memory: the weights and optimizer state need "
            f"{needed_bytes / 1e9:.1f} GB, and this process can use {limit_bytes / 1e9:.1f} GB.",
            "Use a machine with more memory." + ("" if job is None else f" {memory_remedy(job)}"),
        )
