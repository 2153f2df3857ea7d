"""Measures Heliotrope's learner and `transformers` with PEFT on a real device. In the folder `python`:

    python -m tests.gpu_trace.measure '{"model": "qwen3-0.6b", "context": 2048}'

Prints one line of JSON, which is `null` if no `device` is named and there is no GPU. Both trainers get the
same shapes, adapters and batches, with random weights. This has run only on a CPU.
"""

from __future__ import annotations

import gc
import json
import math
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import torch

from heliotrope import _platform
from heliotrope.builtin import devices
from heliotrope.builtin.data.batches import Batch
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.errors import HelioError
from tests.gpu_trace.models import MODELS, job_of
from tests.gpu_trace.trainers import baseline_model, baseline_step, meta_model, records, write_base

_WARM_UP_STEPS, _TIMED_STEPS = 2, 5

# A step that returns its loss, and so has waited for the device; and a description of its settings.
Trainer = tuple[Callable[[Batch], float], Callable[[], str]]


def measure(model: str, context: int, device: str | None = None) -> dict[str, Any] | None:
    """:returns: for `ours` and `baseline`, the result of `_timed`, or None if the model does not fit"""
    selected = devices.select_device(device)
    if device is None and selected.type == "cpu":
        return None
    job = job_of(MODELS[model].config(), context)
    batch = records(job["batch"], context, context)
    with tempfile.TemporaryDirectory() as folder:
        base = write_base(meta_model(job), Path(folder), filled=True)
        ours = _timed(partial(_learner, job, selected, base), batch, selected)
    # The baseline saves memory in the order in which the learner does, as far as it must.
    settings = [(8, False), (4, False), (2, False), (1, False), (1, True)]
    tried = (_timed(partial(_baseline, job, selected, *each), batch, selected) for each in settings)
    return {
        "device": devices.device_name(selected),
        "ours": ours,
        "baseline": next(filter(None, tried), None),
    }


def _learner(job: dict[str, Any], device: torch.device, base: Path) -> Trainer:
    learner = Learner(job, DataShape(), seed=0, device=device, base=base)
    with torch.no_grad():
        for parameter in learner.parameters.values():
            parameter.normal_(std=0.02)
    return lambda batch: learner.step(batch).loss, lambda: learner.plan.describe()


def _baseline(job: dict[str, Any], device: torch.device, rows: int, checkpoints: bool) -> Trainer:
    model = baseline_model(job)
    if checkpoints:
        model.gradient_checkpointing_enable({"use_reentrant": False})
    described = f"bfloat16, micro-batches of {rows}{', activation checkpointing' if checkpoints else ''}"
    return baseline_step(model, device, rows), lambda: described


def _timed(build: Callable[[], Trainer], batch: Batch, device: torch.device) -> dict[str, Any] | None:
    """Tokens per second in the median step, and the peak memory: of tensors on a GPU, else of the process."""
    gc.collect()
    devices.release_cache(device)
    durations_s = []
    try:
        step, describe = build()
        for number in range(_WARM_UP_STEPS + _TIMED_STEPS):
            if number == _WARM_UP_STEPS:
                _reset_peak(device)
            start_s = time.perf_counter()
            loss = step(batch)
            if device.type != "cpu":
                torch.accelerator.synchronize()
            durations_s.append(time.perf_counter() - start_s)
            # A skipped update would flatter the time.
            assert math.isfinite(loss), f"step {number} has the loss {loss}"
    except Exception as error:
        if devices.is_out_of_memory(error) or (isinstance(error, HelioError) and error.code == "HELIO-2003"):
            return None
        raise
    counts_tensors = device.type in ("cuda", "xpu")
    return {
        "tokensPerS": batch.inputs.size / statistics.median(durations_s[_WARM_UP_STEPS:]),
        "peakBytes": torch.accelerator.max_memory_allocated()
        if counts_tensors
        else _platform.peak_memory_bytes(),
        "loss": loss,
        "plan": describe(),
    }


def _reset_peak(device: torch.device) -> None:
    if device.type in ("cuda", "xpu"):
        torch.accelerator.reset_peak_memory_stats()
    elif sys.platform == "linux":
        # See proc_pid_clear_refs(5).
        Path("/proc/self/clear_refs").write_text("5")


if __name__ == "__main__":
    print(json.dumps(measure(**json.loads(sys.argv[1]))))
