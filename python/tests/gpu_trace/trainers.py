"""The two trainers that are compared: Heliotrope's learner, and `transformers` with PEFT."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import torch

from heliotrope.builtin.data.batches import Batch
from heliotrope.builtin.models.families import build_model
from tests.gpu_trace.models import library_model


def meta_model(job: dict[str, Any]) -> Any:
    with torch.device("meta"):
        return build_model(job, 0, [], 0)


def write_base(model: Any, folder: Path) -> Path:
    """A sparse safetensors file with the frozen tensors of `model` in bfloat16."""
    header, end = {}, 0
    for name, parameter in model.named_parameters():
        if not parameter.requires_grad:
            begin, end = end, end + 2 * math.prod(parameter.shape)
            header[name] = {"dtype": "BF16", "shape": list(parameter.shape), "data_offsets": [begin, end]}
    text, file = json.dumps(header).encode(), folder / "base.safetensors"
    with file.open("wb") as written:
        written.write(len(text).to_bytes(8, "little") + text)
        written.truncate(8 + len(text) + end)
    return file


def records(rows: int, length: int, context: int) -> Batch:
    """The second half of each record is trained on."""
    tokens = np.random.default_rng(0).integers(0, 1000, (rows, context))
    weights = np.zeros(tokens.shape, np.float32)
    weights[:, length // 2 : length] = 1
    return Batch(tokens, tokens, weights)


def baseline_model(job: dict[str, Any]) -> Any:
    """On the meta device: a bfloat16 base, and PEFT's float32 adapters."""
    import peft

    lora = job["model"]["lora"]
    settings = peft.LoraConfig(r=lora["rank"], lora_alpha=lora["alpha"], target_modules=lora["targets"])
    with torch.device("meta"):
        return peft.get_peft_model(library_model(job["model"]["config"]), settings).train()


def baseline_step(model: Any, device: torch.device) -> Callable[[Batch], None]:
    """Allocates `model` with random values. The step is that of `Trainer` with `bf16=True`."""
    for module in model.modules():
        for name, meta in list(module.named_parameters(recurse=False)):
            values = torch.empty(meta.shape, dtype=meta.dtype, device=device).normal_(std=0.02)
            setattr(module, name, torch.nn.Parameter(values, meta.requires_grad))
        for name, meta in list(module.named_buffers(recurse=False)):
            setattr(module, name, torch.ones(meta.shape, dtype=meta.dtype, device=device))
    trained = [parameter for parameter in model.parameters() if parameter.requires_grad]
    optimizer = torch.optim.AdamW(trained, fused=True)

    def step(batch: Batch) -> None:
        for row in range(len(batch.inputs)):
            tokens = torch.from_numpy(batch.inputs[row : row + 1]).to(device)
            labels = torch.from_numpy(np.where(batch.weights > 0, batch.targets, -100)[row : row + 1])
            with torch.autocast(device.type, torch.bfloat16):
                loss = model(input_ids=tokens, labels=labels.to(device), use_cache=False).loss
            loss.backward()
        torch.nn.utils.clip_grad_norm_(trained, 1)
        optimizer.step()
        optimizer.zero_grad()

    return step
