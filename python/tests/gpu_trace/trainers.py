"""The two trainers that are compared: Heliotrope's learner, and `transformers` with PEFT."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch

from heliotrope.builtin.batch import Batch
from heliotrope.builtin.models.families import build_model
from tests.gpu_trace.models import library_model

_BYTES = {"F32": 4, "BF16": 2, "F8_E4M3": 1, "U8": 1}
_FP8_BLOCK = 128


def meta_model(job: dict[str, Any]) -> Any:
    with torch.device("meta"):
        return build_model(job, 0, [], 0)


def write_base(model: Any, folder: Path, published: str | None = None) -> Path:
    """A sparse safetensors file with the frozen tensors of `model` in bfloat16.

    :param published: `mxfp4` stores the experts as gpt-oss does, and `fp8` the layers' matrices as Qwen3 does
    """
    header: dict[str, Any] = {}
    end = 0
    for name, parameter in model.named_parameters():
        for suffix, dtype, shape in (
            () if parameter.requires_grad else _parts(name, parameter.shape, published)
        ):
            begin, end = end, end + _BYTES[dtype] * math.prod(shape)
            header[name + suffix] = {"dtype": dtype, "shape": shape, "data_offsets": [begin, end]}
    if published is not None:
        settings = {"quant_method": published, "weight_block_size": [_FP8_BLOCK, _FP8_BLOCK]}
        header["__metadata__"] = {"quantization_config": json.dumps(settings)}
    text, file = json.dumps(header).encode(), folder / "base.safetensors"
    with file.open("wb") as written:
        written.write(len(text).to_bytes(8, "little") + text)
        written.truncate(8 + len(text) + end)
    return file


def _parts(name: str, shape: torch.Size, published: str | None) -> list[tuple[str, str, list[int]]]:
    """The suffix, type and shape of each stored tensor of a parameter."""
    if published == "mxfp4" and len(shape) == 3:
        groups = [shape[0], shape[2], shape[1] // 32]
        return [("_blocks", "U8", [*groups, 16]), ("_scales", "U8", groups)]
    if published == "fp8" and name.endswith("_proj.weight"):
        return [("", "F8_E4M3", [*shape]), ("_scale_inv", "F32", [math.ceil(n / _FP8_BLOCK) for n in shape])]
    return [("", "BF16", [*shape])]


def records(lengths: Sequence[int], context: int) -> Batch:
    """The second half of each record is trained on."""
    tokens = np.random.default_rng(0).integers(0, 1000, (len(lengths), context))
    ends, positions = np.array(lengths)[:, None], np.arange(context)
    return Batch(tokens, tokens, ((ends // 2 <= positions) & (positions < ends)).astype(np.float32))


def baseline_model(job: dict[str, Any]) -> Any:
    """On the meta device: a bfloat16 base, and PEFT's float32 adapters."""
    import peft

    lora = job["model"]["lora"]
    settings = peft.LoraConfig(r=lora["rank"], lora_alpha=lora["alpha"], target_modules=lora["targets"])
    with torch.device("meta"):
        return peft.get_peft_model(library_model(job["model"]["config"]), settings).train()


def baseline_step(model: Any, device: torch.device) -> Callable[[Batch], float]:
    """Gives `model` random values. The step is `Trainer`'s with `bf16=True`, and returns a loss."""
    for module in model.modules():
        for name, meta in list(module.named_parameters(recurse=False)):
            values = torch.empty(meta.shape, dtype=meta.dtype, device=device).normal_(std=0.02)
            setattr(module, name, torch.nn.Parameter(values, meta.requires_grad))
        for name, meta in list(module.named_buffers(recurse=False)):
            setattr(module, name, torch.ones(meta.shape, dtype=meta.dtype, device=device))
    trained = [parameter for parameter in model.parameters() if parameter.requires_grad]
    optimizer = torch.optim.AdamW(trained, fused=True)

    def step(batch: Batch) -> float:
        tokens = torch.from_numpy(batch.inputs).to(device)
        labels = torch.from_numpy(np.where(batch.weights > 0, batch.targets, -100))
        with torch.autocast(device.type, torch.bfloat16):
            loss = model(input_ids=tokens, labels=labels.to(device), use_cache=False).loss
        loss.backward()
        torch.nn.utils.clip_grad_norm_(trained, 1)
        optimizer.step()
        optimizer.zero_grad()
        return float(loss.detach())

    return step
