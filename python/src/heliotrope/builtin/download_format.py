"""Chooses the format in which an island stores a base, before it downloads it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import torch

from heliotrope.builtin import devices
from heliotrope.builtin.memory_estimate import workload_of
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.weights import quantizable_tensors
from heliotrope.builtin.plan import choose_plan
from heliotrope.builtin.preflight import GPU_RESERVE_BYTES


def download_format(
    job: Mapping[str, Any], device: torch.device, memory_bytes: int | None = None
) -> dict[str, Any] | None:
    """The `BaseQuantization` of `src/ml/pytorch/engine-choice.ts`; None keeps the base as it is sent.

    The choice assumes an otherwise idle device, so that it is the same at every start. With less free memory,
    the island streams layers instead of quantizing further.

    :param memory_bytes: the device's memory; by default all of it
    """
    model = job["model"]
    if "config" not in model or "lora" not in model or "published" in model or "classifier" in model:
        return None
    with torch.device("meta"):
        built = build_model(job, 0, [], 0)
    workload = workload_of(built, job, (), None, device, ranks=1, alone=True)
    free_bytes = devices.total_bytes(device) if memory_bytes is None else memory_bytes
    free_bytes -= 0 if device.type in ("cpu", "mps") else GPU_RESERVE_BYTES
    # An RL learner computes exactly, so only the run file can quantize its base.
    bits = choose_plan(job, workload, device, free_bytes, exact="rl" in job).bits
    if bits is None:
        return None
    names = {4: "nf4", 8: "int8"}
    tensors = {name: names[each] for name, each in quantizable_tensors(built, bits).items()}
    return {"format": names[bits], "tensors": tensors}
