"""The short fine-tunes of `heliotrope doctor --gpu`. `src/cli/doctor/gpu-check.ts` compares their results.

The base, the adapters and the batch are random, and the same in every process.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors.torch import load_file, save_file
from torch import Tensor

from heliotrope import _interruption
from heliotrope.builtin import devices
from heliotrope.builtin.batch import Batch
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.models.families import build_model
from heliotrope.errors import HelioError
from heliotrope.frames import Header

# The `initializer_range` of Llama and Qwen.
_WEIGHT_STD = 0.02


def run_trial(request: Header, say: Callable[[str], None]) -> Header:
    """Takes `steps` steps on one batch. `TrialRequest` and `TrialResult` in `gpu-check.ts` have the keys."""
    job, folder, device = request["job"], Path(request["folder"]), devices.select_device(request["device"])
    base, checkpoint = folder / "base.safetensors", folder / "checkpoint.safetensors"
    if not base.exists():
        _write_base(job, base)
    learner = Learner(job, DataShape(), seed=0, device=device, base=base, exact=request["exact"], report=say)
    random = torch.Generator().manual_seed(1)
    # No adapter starts at zero. In bfloat16, its first updates would be rounded away when they are added to
    # the base's output, and the loss would lag behind the CPU's by more than the tolerance.
    for parameter in learner.parameters.values():
        parameter.data.copy_(_WEIGHT_STD * torch.randn(parameter.shape, generator=random))
    if request.get("resumes"):
        _load(learner, checkpoint)
    if request.get("streams"):
        layers = job["model"]["config"]["num_hidden_layers"]
        learner.plan = replace(
            learner.plan, streamed_layers=layers, checkpointed_layers=layers, offloaded=True, spare_bytes=0
        )
    batch, steps, step_s = _batch(job), [], 0.0
    planned_bytes, module = learner.planned_bytes, torch.get_device_module(device)
    # The CPU and Apple GPUs do not record their peak.
    has_peak = device.type in ("cuda", "xpu")
    if has_peak:
        module.reset_peak_memory_stats(device)
    for number in range(request["steps"]):
        if number == request.get("pausesAfter"):
            _pause(learner, batch, device)
            _save(learner, checkpoint)
        started_s = time.perf_counter()
        result = learner.step(batch)
        step_s = time.perf_counter() - started_s
        # JSON has no NaN.
        steps.append({"loss": repr(result.loss), "gradNorm": repr(result.grad_norm)})
    return {
        "steps": steps,
        "precision": learner.plan.precision,
        "plan": learner.plan.describe(),
        "lastStepS": step_s,
        "plannedBytes": planned_bytes,
        "peakBytes": module.max_memory_allocated(device) if has_peak else None,
    }


def _write_base(job: Mapping[str, Any], file: Path) -> None:
    with torch.device("meta"):
        model = build_model(job, 0, [], 0)
    random = torch.Generator().manual_seed(0)
    tensors = {
        name: (
            _WEIGHT_STD * torch.randn(p.shape, generator=random) if p.ndim > 1 else torch.ones(p.shape)
        ).bfloat16()
        for name, p in model.named_parameters()
        if not p.requires_grad
    }
    partial = file.with_suffix(".partial")
    save_file(tensors, partial)
    partial.replace(file)


def _batch(job: Mapping[str, Any]) -> Batch:
    vocabulary = job["model"]["config"]["vocab_size"]
    tokens = np.random.default_rng(0).integers(vocabulary, size=(job["batch"], job["context"] + 1))
    inputs, targets = tokens[:, :-1].copy(), tokens[:, 1:].copy()
    return Batch(inputs, targets, np.ones(inputs.shape, np.float32))


def _pause(learner: Learner, batch: Batch, device: torch.device) -> None:
    """Abandon a step in its backward pass and free the cache, as when the owner needs the device."""
    _interruption.check_in_backward(list(learner.parameters.values()))
    _interruption.requested.set()
    try:
        learner.step(batch)
    except _interruption.StepInterruptedError:
        devices.release_cache(device)
    else:
        raise HelioError("HELIO-2005", "A step continued after a request to pause.", "Report this.")
    finally:
        _interruption.requested.clear()


def _save(learner: Learner, file: Path) -> None:
    state: dict[str, Tensor | float] = {**learner.parameters, **learner.state()}
    save_file({name: torch.as_tensor(value).detach().cpu().clone() for name, value in state.items()}, file)


def _load(learner: Learner, file: Path) -> None:
    state = load_file(file)
    for name, parameter in learner.parameters.items():
        parameter.data.copy_(state[name])
    learner.load(state)
