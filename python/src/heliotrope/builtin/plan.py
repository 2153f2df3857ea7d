"""Chooses an island's precision, base quantization, micro-batch size and activation checkpointing.

The last two change only memory and speed: a step's gradient is the same, up to rounding.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import torch

from heliotrope.builtin import devices
from heliotrope.builtin.devices import Precision

# Smaller models gain little from bfloat16 on a CPU or from compilation. On a CPU they stay reproducible.
_LARGE_MODEL_PARAMETERS = 50_000_000
# Shorter runs do not recover the time that compilation takes.
_COMPILED_RUN_STEPS = 1_000
# From this size, a CPU quantizes a base by default, as `quantizationOf` does for a full island.
_QUANTIZED_BASE_PARAMETERS = 100_000_000
# From this size, a CPU also checkpoints to save memory that is still free.
_HUGE_BASE_PARAMETERS = 1_000_000_000
# Share of the free memory that activations may fill. The rest covers temporaries and fragmentation.
_FREE_SHARE = 0.7
# A chunk of logits, and modules that PyTorch imports later. A CPU cannot back off: Linux ends the process.
_CPU_RESERVE_BYTES = 2**28
# Activations up to this size are always tried, so that a small run does not depend on the machine's load.
_MIN_BUDGET_BYTES = 2**27
# Larger micro-batches do not make a CPU faster, and take memory from the owner's programs.
_CPU_MICRO_BATCH_BYTES = 2**29


@dataclass(frozen=True)
class Plan:
    precision: Precision
    # Rows per forward and backward pass on each rank.
    micro_rows: int
    # Transformer blocks whose activations are recomputed in the backward pass.
    checkpointed_layers: int
    compiled: bool = False
    # Whether the frozen base is held in int8 or, with `four_bit`, in NF4.
    quantized: bool = False
    four_bit: bool = False
    # Whether the inputs of checkpointed blocks wait in the host's memory instead of the GPU's.
    offloaded: bool = False

    @property
    def recompute(self) -> bool:
        return self.checkpointed_layers > 0

    def describe(self) -> str:
        """For example: `bfloat16, micro-batches of 4 rows, activation checkpointing in 6 layers`."""
        parts = [
            "TF32" if self.precision == "tf32" else self.precision,
            *(["nf4 base" if self.four_bit else "int8 base"] if self.quantized else []),
            f"micro-batches of {_count(self.micro_rows, 'row')}",
        ]
        if self.recompute:
            parts.append(f"activation checkpointing in {_count(self.checkpointed_layers, 'layer')}")
        if self.offloaded:
            parts.append("activation offloading")
        return ", ".join([*parts, "compiled"] if self.compiled else parts)


@dataclass(frozen=True)
class Activations:
    """Bytes that one row of a batch keeps for the backward pass, in float32. Half precision needs less."""

    # Number of blocks that can be checkpointed.
    layers: int
    layer_bytes: int
    # A checkpointed block keeps only its input.
    input_bytes: int = 0
    other_bytes: int = 0

    def bytes_of(self, plan: Plan) -> int:
        # The backward pass holds one more block: the recomputed one, or the gradients of a kept one.
        kept = self.layers - plan.checkpointed_layers + 1
        inputs = 0 if plan.offloaded else plan.checkpointed_layers
        row_bytes = kept * self.layer_bytes + inputs * self.input_bytes + self.other_bytes
        return plan.micro_rows * row_bytes


@dataclass(frozen=True)
class Workload:
    """The sizes of a run that the plan depends on."""

    is_text: bool
    ranks: int
    # Trainable and frozen.
    parameters: int
    # Trainable parameters, gradients and optimizer state.
    state_bytes: int
    # The frozen base as stored, and in int8. Both are 0 without a base.
    base_bytes: int
    quantized_base_bytes: int
    activations: Activations
    # The frozen base in NF4; 0 if this Python cannot hold it that way.
    four_bit_base_bytes: int = 0
    # False for a model that cannot be compiled, and for records, whose every length would be compiled.
    compiles: bool = True

    def resident_bytes(self, *, quantized: bool, four_bit: bool = False) -> int:
        if four_bit:
            return self.state_bytes + self.four_bit_base_bytes
        return self.state_bytes + (self.quantized_base_bytes if quantized else self.base_bytes)


def choose_plan(
    job: Mapping[str, Any],
    workload: Workload,
    device: torch.device,
    free_bytes: int,
    *,
    exact: bool = False,
    compile: bool | None = None,
) -> Plan:
    """The fastest plan that is expected to fit in `free_bytes`, of which nothing is allocated yet."""
    on_cpu, inner = device.type == "cpu", job["inner"]
    four_bit = _needs_four_bits(job, workload, free_bytes, may_choose=not (exact or on_cpu))
    quantized = four_bit or (not exact and _quantizes(job, workload, free_bytes, on_cpu=on_cpu))
    if compile is None and not workload.compiles:
        compile = False
    if compile is None:
        pays = workload.parameters >= _LARGE_MODEL_PARAMETERS and job["stop"]["steps"] >= _COMPILED_RUN_STEPS
        # The compiler may save a dequantized matrix for the backward pass.
        compile = pays and workload.is_text and not (exact or quantized) and devices.has_gpu_compiler(device)
    rows = math.ceil(job["batch"] / workload.ranks)
    largest = Plan(
        precision=inner["precision"] if exact else _precision(job, workload, device),
        # The run's micro-batches suit its smallest island. A GPU is faster with larger ones.
        micro_rows=min(rows, job["batch"] // inner["microBatches"]) if on_cpu else rows,
        checkpointed_layers=workload.activations.layers if inner["recompute"] else 0,
        compiled=compile,
        quantized=quantized,
        four_bit=four_bit,
    )
    fixed_bytes = workload.resident_bytes(quantized=quantized, four_bit=four_bit)
    fixed_bytes += _CPU_RESERVE_BYTES if on_cpu else 0
    budget_bytes = int(_FREE_SHARE * (free_bytes - fixed_bytes))
    saves_memory = "quantization" in job["model"] or workload.parameters >= _HUGE_BASE_PARAMETERS
    if on_cpu and quantized and saves_memory:
        # Activations would otherwise take back the memory that quantization saves.
        budget_bytes = min(budget_bytes, _CPU_MICRO_BATCH_BYTES)
    return fit(largest, workload.activations, max(_MIN_BUDGET_BYTES, budget_bytes), on_cpu=on_cpu)


def min_bytes(job: Mapping[str, Any], workload: Workload, device: torch.device) -> int:
    """A lower bound on the device memory of the smallest plan."""
    # An RL learner computes exactly, so only the run file can quantize its base.
    plan = choose_plan(job, workload, device, 0, exact="rl" in job, compile=False)
    activation_bytes = workload.activations.bytes_of(plan) // (
        2 if plan.precision in devices.HALF_TYPES else 1
    )
    return workload.resident_bytes(quantized=plan.quantized, four_bit=plan.four_bit) + activation_bytes


def _precision(job: Mapping[str, Any], workload: Workload, device: torch.device) -> Precision:
    """The run's half precision if the device has it; otherwise the fastest that it computes natively.

    Models of tables and images get at most TF32, because bfloat16 would round a regression's outputs.
    """
    asked: Precision = job["inner"]["precision"]
    # Older GPUs only emulate bfloat16.
    is_emulated = (
        asked == "bfloat16" and device.type in ("cuda", "xpu") and not devices.has_fast_bfloat16(device)
    )
    if asked != "float32" and not is_emulated:
        return asked
    may_gain = device.type != "cpu" or workload.parameters >= _LARGE_MODEL_PARAMETERS
    if workload.is_text and may_gain and devices.has_fast_bfloat16(device):
        return "bfloat16"
    if workload.is_text and devices.has_fast_float16(device):
        return "float16"
    return "tf32" if devices.has_tf32(device) else "float32"


def _quantizes(job: Mapping[str, Any], workload: Workload, free_bytes: int, *, on_cpu: bool) -> bool:
    """Follow `model.quantization`. Without it, a GPU quantizes only a base that would hardly fit."""
    if workload.quantized_base_bytes == 0:
        return False
    if "quantization" in job["model"]:
        return bool(job["model"]["quantization"] == "int8")
    if workload.quantized_base_bytes < _QUANTIZED_BASE_PARAMETERS:
        return False
    return on_cpu or workload.resident_bytes(quantized=False) > _FREE_SHARE * free_bytes


def _needs_four_bits(
    job: Mapping[str, Any], workload: Workload, free_bytes: int, *, may_choose: bool
) -> bool:
    """Follow `model.quantization`. Without it, NF4 is for a base that would hardly fit even in int8."""
    if "quantization" in job["model"]:
        return bool(job["model"]["quantization"] == "nf4")
    is_possible = (
        workload.four_bit_base_bytes > 0 and workload.quantized_base_bytes >= _QUANTIZED_BASE_PARAMETERS
    )
    return may_choose and is_possible and workload.resident_bytes(quantized=True) > _FREE_SHARE * free_bytes


def fit(plan: Plan, activations: Activations, budget_bytes: int, *, on_cpu: bool) -> Plan:
    """Shrink `plan` until its activations fit, or as far as possible.

    Micro-batches shrink first, which adds no arithmetic. Then as few layers as needed are checkpointed.
    Last, a GPU offloads their inputs.
    """
    rows_budget_bytes = min(budget_bytes, _CPU_MICRO_BATCH_BYTES) if on_cpu else budget_bytes
    max_rows = max(1, rows_budget_bytes // activations.bytes_of(replace(plan, micro_rows=1)))
    # Equal micro-batches: 8 rows with room for 5 become 4 + 4.
    plan = replace(plan, micro_rows=math.ceil(plan.micro_rows / math.ceil(plan.micro_rows / max_rows)))
    while activations.bytes_of(plan) > budget_bytes and plan.checkpointed_layers < activations.layers:
        plan = replace(plan, checkpointed_layers=plan.checkpointed_layers + 1)
    return replace(
        plan, offloaded=not on_cpu and plan.recompute and activations.bytes_of(plan) > budget_bytes
    )


def muon_dtype(plan: Plan, device: torch.device) -> torch.dtype:
    """Muon can need more arithmetic than the passes, so a GPU gives it their precision."""
    return torch.float32 if device.type == "cpu" else devices.HALF_TYPES.get(plan.precision, torch.float32)


def back_off(plan: Plan, layers: int, *, on_cpu: bool = True) -> Plan | None:
    """The plan to try after `plan` ran out of memory; None if there is no smaller one."""
    if plan.micro_rows > 1:
        return replace(plan, micro_rows=math.ceil(plan.micro_rows / 2))
    if plan.checkpointed_layers < layers:
        return replace(
            plan, checkpointed_layers=min(layers, plan.checkpointed_layers + math.ceil(layers / 2))
        )
    return None if on_cpu or plan.offloaded else replace(plan, offloaded=True)


def common_plan(plans: list[Plan]) -> Plan:
    """The plan that every rank can run."""
    precisions = {plan.precision for plan in plans}
    return Plan(
        precision=precisions.pop() if len(precisions) == 1 else "float32",
        micro_rows=min(plan.micro_rows for plan in plans),
        checkpointed_layers=max(plan.checkpointed_layers for plan in plans),
        compiled=all(plan.compiled for plan in plans),
        quantized=any(plan.quantized for plan in plans),
        four_bit=any(plan.four_bit for plan in plans),
        offloaded=any(plan.offloaded for plan in plans),
    )


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
