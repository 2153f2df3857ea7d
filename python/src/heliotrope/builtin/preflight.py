"""Checks that this island can build and fit a run's base model, before its weights are downloaded."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import torch

from heliotrope.builtin import devices
from heliotrope.builtin.footprint import workload_of
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.nf4 import nf4_library
from heliotrope.builtin.plan import min_bytes
from heliotrope.errors import HelioError


def check_job(job: Mapping[str, Any], device: torch.device, memory_bytes: int | None = None) -> None:
    """Allocates nothing. A job without a base model passes.

    :param memory_bytes: the device's memory; by default all of it, because other programs may end
    :raises HelioError: HELIO-4006 if the model cannot be built, HELIO-2003 if it cannot fit
    """
    model = job["model"]
    if "config" not in model:
        return
    if model.get("quantization") == "nf4":
        nf4_library()
    with torch.device("meta"):
        built = build_model(job, 0, [], 0)
    workload = workload_of(built, job, (), None, ranks=1, fused_attention=devices.has_fused_attention(device))
    needed_bytes = min_bytes(job, workload, device)
    available_bytes = devices.total_bytes(device) if memory_bytes is None else memory_bytes
    if needed_bytes <= available_bytes:
        return
    remedies = ["shorten the context"]
    if model.get("quantization") != "nf4":
        remedies.append("set model.quantization to nf4" if "lora" in model else "use model.lora")
    raise HelioError(
        "HELIO-2003",
        f"Training this model needs at least {needed_bytes / 1e9:.1f} GB of memory, and "
        f"{devices.device_name(device)} has {available_bytes / 1e9:.1f} GB.",
        f"Use a device with more memory. The run's host can {' or '.join(remedies)}.",
    )
