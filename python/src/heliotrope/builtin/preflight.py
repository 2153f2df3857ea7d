"""Checks that this island can build and fit a run's base model, before its weights are downloaded."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import torch

from heliotrope.builtin import devices
from heliotrope.builtin.memory_estimate import can_shard, memory_remedy, workload_of
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.nf4 import nf4_library
from heliotrope.builtin.plan import smallest_plan
from heliotrope.errors import HelioError

# Assumed: a GPU's driver context, its display, and the allocator's fragmentation. As in `gpu-plan.ts`.
GPU_RESERVE_BYTES = 2**30


def check_job(
    job: Mapping[str, Any], device: torch.device, memory_bytes: int | None = None, ranks: int = 1
) -> None:
    """Allocates nothing. A job without a base model passes.

    :param memory_bytes: the device's memory; by default all of it, because other programs may end
    :param ranks: the island's devices, which are taken to be equal
    :raises HelioError: HELIO-4006 if the model cannot be built, HELIO-2003 if it cannot fit
    """
    model = job["model"]
    if "config" not in model:
        return
    if model.get("quantization") == "nf4":
        nf4_library()
    with torch.device("meta"):
        built = build_model(job, 0, [], 0)
    needed_bytes = min_bytes(built, job, device, ranks)
    available_bytes = devices.total_bytes(device) if memory_bytes is None else memory_bytes
    if needed_bytes <= available_bytes:
        return
    remedy = "Use a device with more memory"
    if can_shard(job, 2):
        remedy += ", or more GPUs in one island, which then shard the model (train --islands 1)"
    if min_bytes(built, job, device, ranks, any_host=True) <= available_bytes:
        remedy += ", or a machine with more RAM, to which activations are then offloaded"
    raise HelioError(
        "HELIO-2003",
        f"Training this model needs at least {needed_bytes / 1e9:.1f} GB of memory"
        f"{' on each device' if ranks > 1 else ''}, and "
        f"{devices.device_name(device)} has {available_bytes / 1e9:.1f} GB.",
        f"{remedy}. {memory_remedy(job)}",
    )


def min_bytes(
    model: torch.nn.Module,
    job: Mapping[str, Any],
    device: torch.device,
    ranks: int = 1,
    *,
    any_host: bool = False,
) -> int:
    """The memory of each device that the smallest plan needs.

    :param any_host: assume as much RAM as offloading needs
    """
    workloads = [
        workload_of(model, job, (), None, device, ranks=ranks, alone=True, sharded=sharded)
        for sharded in {False, can_shard(job, ranks)}
    ]
    if any_host:
        workloads = [replace(each, offload_bytes=each.offload_bytes and math.inf) for each in workloads]
    # Apple's recommended working set already leaves the system its share.
    reserve_bytes = 0 if device.type in ("cpu", "mps") else GPU_RESERVE_BYTES
    return reserve_bytes + min(each.peak_bytes(smallest_plan(job, each, device)) for each in workloads)
