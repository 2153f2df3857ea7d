"""Chooses an island's precision, how it holds the base, its micro-batch size and activation checkpointing.

Only precision and quantization change a step's gradient by more than rounding. `npm run bench gpu-trace`
compares the planned memory with a trace of the step.
"""

from __future__ import annotations

import math
from bisect import bisect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import torch

from heliotrope.builtin import devices
from heliotrope.builtin.devices import Precision
from heliotrope.builtin.kernels.eight_bit import Format
from heliotrope.builtin.models.nf4 import NF4_BYTES_PER_WEIGHT

# Smaller models gain little from bfloat16 on a CPU, and stay reproducible.
_LARGE_MODEL_PARAMETERS = 50_000_000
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
# Below this many tokens, a pass spends more on launching operators and dequantizing than checkpointing costs.
_MIN_PASS_TOKENS = 512
# From about this many tokens, a streamed layer computes for longer than its copy takes.
_STREAMED_PASS_TOKENS = 4096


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
    # Blocks, from the first, whose frozen matrices stay in a file and are copied ahead of their use.
    streamed_layers: int = 0
    # Activation memory that a micro-batch of shorter rows may fill, with fewer checkpoints.
    spare_bytes: int = field(default=0, compare=False)
    # Whether each rank holds only its share of the weights, gradients and optimizer state (FSDP2).
    sharded: bool = False
    # The type in which a compiled block multiplies by its frozen matrices, if it has 8 bits.
    products: Format | None = None

    @property
    def dtype(self) -> torch.dtype:
        return devices.HALF_TYPES.get(self.precision, torch.float32)

    def uncompiled(self) -> Plan:
        return replace(self, compiled=False, products=None)

    @property
    def bits(self) -> int | None:
        """Per frozen weight; None for the stored precision."""
        return (4 if self.four_bit else 8) if self.quantized else None

    def with_bits(self, bits: int | None) -> Plan:
        return replace(self, quantized=bits is not None, four_bit=bits == 4)

    @property
    def recompute(self) -> bool:
        return self.checkpointed_layers > 0

    def describe(self) -> str:
        """For example: `bfloat16, micro-batches of 4 rows, activation checkpointing in 6 layers`."""
        parts = [
            "TF32" if self.precision == "tf32" else self.precision,
            *(["sharded"] if self.sharded else []),
            *(["nf4 base" if self.four_bit else "int8 base"] if self.quantized else []),
            *([f"{_count(self.streamed_layers, 'layer')} streamed"] if self.streamed_layers else []),
            f"micro-batches of {_count(self.micro_rows, 'row')}",
        ]
        if self.recompute:
            parts.append(f"activation checkpointing in {_count(self.checkpointed_layers, 'layer')}")
        if self.offloaded:
            parts.append("activation offloading")
        if self.compiled:
            parts.append("compiled" if self.products is None else f"compiled with {self.products} products")
        return ", ".join(parts)


@dataclass(frozen=True)
class Activations:
    """Bytes that one row of a batch keeps for the backward pass."""

    # Number of blocks that can be checkpointed.
    layers: int
    # The bytes of one block, in float32.
    layer_bytes: int
    # A checkpointed block keeps only its input.
    input_bytes: int = 0
    other_bytes: int = 0
    # The bytes of one block in half precision; 0 if they are not known to be fewer.
    half_layer_bytes: int = 0
    # In bfloat16, the residual stream has 16 bits too. These are then the sizes.
    in_bfloat16: Activations | None = None
    # Tokens in a full row.
    row_tokens: int = 1
    # Whatever the rows: temporaries while a block computes, in half precision; and in place of a block's
    # activations, those of a chunk of logits or of attention scores.
    block_work_bytes: int = 0
    loss_work_bytes: int = 0

    def bytes_of(self, plan: Plan, rows: float | None = None) -> int:
        """The peak of one micro-batch.

        :param rows: its tokens, in full rows; by default `plan.micro_rows`
        """
        if plan.precision == "bfloat16" and self.in_bfloat16 is not None:
            return self.in_bfloat16.bytes_of(plan, rows)
        rows = plan.micro_rows if rows is None else rows
        is_half = plan.precision in devices.HALF_TYPES
        layer_bytes = (is_half and self.half_layer_bytes) or self.layer_bytes
        kept = self.layers - plan.checkpointed_layers
        inputs = 0 if plan.offloaded else plan.checkpointed_layers
        held_bytes = rows * (kept * layer_bytes + inputs * self.input_bytes + self.other_bytes)
        # The backward pass holds one more block: the recomputed one, or the gradients of a kept one.
        block_bytes = rows * layer_bytes + self.block_work_bytes * (1 if is_half else 2)
        return int(held_bytes + max(block_bytes, self.loss_work_bytes))

    def max_rows(self, plan: Plan, budget_bytes: int, *, step: float = 1) -> float:
        """The largest multiple of `step`, up to `plan.micro_rows`, that fits; at least `step`."""
        multiples = range(1, int(plan.micro_rows / step) + 1)
        return step * max(1, bisect(multiples, budget_bytes, key=lambda n: self.bytes_of(plan, n * step)))

    def pass_tokens(self, plan: Plan) -> int:
        """The tokens that a micro-batch of short records should hold. Checkpointing is avoided first."""
        max_tokens = plan.micro_rows * self.row_tokens
        if not plan.recompute or plan.streamed_layers or not plan.spare_bytes:
            return max_tokens
        plain = replace(plan, checkpointed_layers=0, offloaded=False)
        rows = self.max_rows(plain, plan.spare_bytes, step=1 / self.row_tokens)
        return min(max_tokens, max(_MIN_PASS_TOKENS, int(rows * self.row_tokens)))

    def for_tokens(self, plan: Plan, tokens: int) -> Plan:
        """The plan of one micro-batch: no more checkpointing and offloading than its own tokens need."""
        rows = tokens / self.row_tokens
        if rows > plan.micro_rows:
            # Shared prefixes may make a pass larger than planned, which then checkpoints more layers.
            heavier = (
                replace(plan, checkpointed_layers=n) for n in range(plan.checkpointed_layers, self.layers)
            )
            fitting = (each for each in heavier if self.bytes_of(each, rows) <= self.bytes_of(plan))
            return next(fitting, replace(plan, checkpointed_layers=self.layers))
        for layers in range(plan.checkpointed_layers + 1) if rows < plan.micro_rows else ():
            lighter = replace(plan, checkpointed_layers=layers, offloaded=False)
            if self.bytes_of(lighter, rows) <= plan.spare_bytes:
                return lighter
        return plan

    def max_tokens(self, plan: Plan) -> int:
        """The largest micro-batch that stays within the planned bytes, with all layers checkpointed."""
        heaviest = replace(plan, micro_rows=plan.micro_rows * self.layers, checkpointed_layers=self.layers)
        return int(self.row_tokens * self.max_rows(heaviest, self.bytes_of(plan), step=1 / self.row_tokens))


@dataclass(frozen=True)
class Workload:
    """The sizes of a run that the plan depends on."""

    # A language model or a pretrained classifier.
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
    # For each block, the frozen weights that can be streamed.
    layer_weights: tuple[int, ...] = ()
    # Bytes of a weight in the base's file.
    stored_weight_bytes: float = 2
    # Host memory that a GPU's offloaded checkpoints may take.
    offload_bytes: float = math.inf
    # Whether the sizes are those of one rank's shard.
    sharded: bool = False
    # The only formats that a quantized base file allows, as in `formats_of`.
    stored_formats: tuple[int | None, ...] | None = None

    def resident_bytes(
        self, plan: Plan | None = None, *, quantized: bool = False, four_bit: bool = False
    ) -> int:
        """Device memory that outlives a step. Without a plan, no layer is streamed."""
        plan = plan or Plan("float32", 1, 0, quantized=quantized, four_bit=four_bit)
        base_bytes, weight_bytes = {
            None: (self.base_bytes, self.stored_weight_bytes),
            8: (self.quantized_base_bytes, 1),
            4: (self.four_bit_base_bytes, NF4_BYTES_PER_WEIGHT),
        }[plan.bits]
        streamed = self.layer_weights[: plan.streamed_layers]
        # Two of the streamed layers are on the device.
        saved = sum(streamed) - min(2, len(streamed)) * max(streamed, default=0)
        return self.state_bytes + base_bytes - int(saved * weight_bytes)

    def peak_bytes(self, plan: Plan) -> int:
        return self.resident_bytes(plan) + self.activations.bytes_of(plan)

    def can_offload(self, device: torch.device) -> bool:
        own = self.activations
        return device.type != "cpu" and 0 < own.layers * own.input_bytes <= self.offload_bytes


def choose_plan(
    job: Mapping[str, Any],
    workload: Workload,
    device: torch.device,
    free_bytes: int,
    *,
    exact: bool = False,
    precision: Precision | None = None,
) -> Plan:
    """The fastest plan that is expected to fit in `free_bytes`, of which nothing is allocated yet.

    The base takes the first format whose smallest plan fits. If none does, its first layers are streamed.
    """
    on_cpu, inner, activations = device.type == "cpu", job["inner"], workload.activations
    rows = math.ceil(job["batch"] / workload.ranks)
    plan = Plan(
        precision=precision or (inner["precision"] if exact else _precision(job, workload, device)),
        # The run's micro-batches suit its smallest island. A GPU is faster with larger ones.
        micro_rows=min(rows, job["batch"] // inner["microBatches"]) if on_cpu else rows,
        checkpointed_layers=activations.layers if inner["recompute"] else 0,
        sharded=workload.sharded,
    )
    free_bytes -= _CPU_RESERVE_BYTES if on_cpu else 0

    def budget_of(plan: Plan) -> int:
        return int(_FREE_SHARE * (free_bytes - workload.resident_bytes(plan)))

    smallest = _smallest(plan, workload, device)
    for bits in formats_of(job, workload, device, exact=exact):
        plan, smallest = plan.with_bits(bits), smallest.with_bits(bits)
        if activations.bytes_of(smallest) <= budget_of(smallest):
            break
    # A CPU shares its memory with the island's copies of the trained weights, which grow after the plan.
    exchange_bytes = workload.state_bytes if on_cpu else 0
    if workload.peak_bytes(smallest) + exchange_bytes > free_bytes and _can_stream(workload):
        wanted_rows = min(plan.micro_rows, math.ceil(_STREAMED_PASS_TOKENS / activations.row_tokens))
        plan = replace(plan, micro_rows=wanted_rows, checkpointed_layers=activations.layers)
        plan = replace(plan, streamed_layers=len(workload.layer_weights))
        plan = replace(plan, micro_rows=int(activations.max_rows(plan, budget_of(plan))))
        # A CPU streams every layer. The file cache holds those that fit, and gives way instead of failing.
        for layers in () if on_cpu else range(3, len(workload.layer_weights) + 1):
            plan = replace(plan, streamed_layers=layers)
            if activations.bytes_of(plan) <= budget_of(plan):
                break
    budget_bytes = budget_of(plan)
    saves_memory = "quantization" in job["model"] or workload.parameters >= _HUGE_BASE_PARAMETERS
    if on_cpu and plan.quantized and saves_memory:
        # Activations would otherwise take back the memory that quantization saves.
        budget_bytes = min(budget_bytes, _CPU_MICRO_BATCH_BYTES)
    budget_bytes = max(_MIN_BUDGET_BYTES, budget_bytes)
    return replace(
        _fit(plan, workload, device, budget_bytes), spare_bytes=0 if inner["recompute"] else budget_bytes
    )


def smallest_plan(job: Mapping[str, Any], workload: Workload, device: torch.device) -> Plan:
    """The last plan that an island tries."""
    # An RL learner computes exactly, so only the run file can quantize its base.
    return _smallest(choose_plan(job, workload, device, 0, exact="rl" in job), workload, device)


def fits(job: Mapping[str, Any], workload: Workload, device: torch.device, free_bytes: int) -> bool:
    """Whether the smallest plan fits, with the margin that `choose_plan` leaves."""
    plan = smallest_plan(job, workload, device)
    free_bytes -= _CPU_RESERVE_BYTES if device.type == "cpu" else 0
    return workload.activations.bytes_of(plan) <= _FREE_SHARE * (free_bytes - workload.resident_bytes(plan))


def _smallest(plan: Plan, workload: Workload, device: torch.device) -> Plan:
    layers = workload.activations.layers
    return replace(plan, micro_rows=1, checkpointed_layers=layers, offloaded=workload.can_offload(device))


def _can_stream(workload: Workload) -> bool:
    """A small base stays in memory, so that a small run does not depend on the machine's load."""
    return len(workload.layer_weights) > 2 and workload.quantized_base_bytes >= _QUANTIZED_BASE_PARAMETERS


def _precision(job: Mapping[str, Any], workload: Workload, device: torch.device) -> Precision:
    """The run's half precision if the device has it; otherwise the fastest that it computes natively.

    New models of tables and images get at most TF32, because bfloat16 would round a regression's outputs.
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


def formats_of(
    job: Mapping[str, Any], workload: Workload, device: torch.device, *, exact: bool
) -> Sequence[int | None]:
    """The bits per frozen weight that this island may use, best first. None is the stored precision."""
    if workload.stored_formats is not None:
        first, *others = workload.stored_formats
        return [
            first,
            *(bits for bits in others if not exact and (bits != 4 or workload.four_bit_base_bytes)),
        ]
    named = job["model"].get("quantization")
    if named == "nf4":
        return [4]
    if exact or named == "none" or workload.quantized_base_bytes == 0:
        return [None]
    if named == "int8":
        return [8]
    if workload.quantized_base_bytes < _QUANTIZED_BASE_PARAMETERS:
        return [None]
    # The host merges a classifier's adapters into the original base, so that is preferred.
    if device.type == "cpu" and "classifier" not in job["model"]:
        return [8]
    return [None, 8, 4] if workload.four_bit_base_bytes > 0 else [None, 8]


def gathers_between_gpus(plan: Plan, device: torch.device) -> bool:
    """Whether another pass costs more than checkpointing.

    In each pass, FSDP2 gathers a block twice and reduces it once: 12 bytes per parameter. Over PCIe, that
    takes as long as the arithmetic of about 15,000 tokens (assumed: 20 GB/s and 150 TFLOP/s).
    """
    return plan.sharded and device.type != "cpu"


def fit(
    plan: Plan, activations: Activations, budget_bytes: int, *, on_cpu: bool, fewest_passes: bool = False
) -> Plan:
    """Shrink `plan` until its activations fit, or as far as possible.

    Micro-batches shrink first, which adds no arithmetic. Then as few layers as needed are checkpointed.
    Last, a GPU offloads their inputs.

    :param fewest_passes: shrink micro-batches only as far as they must with all layers checkpointed
    """
    rows_budget_bytes = min(budget_bytes, _CPU_MICRO_BATCH_BYTES) if on_cpu else budget_bytes
    sized = replace(plan, checkpointed_layers=activations.layers) if fewest_passes else plan
    max_rows = activations.max_rows(sized, rows_budget_bytes)
    # Equal micro-batches: 8 rows with room for 5 become 4 + 4.
    plan = replace(plan, micro_rows=math.ceil(plan.micro_rows / math.ceil(plan.micro_rows / max_rows)))
    while activations.bytes_of(plan) > budget_bytes and plan.checkpointed_layers < activations.layers:
        plan = replace(plan, checkpointed_layers=plan.checkpointed_layers + 1)
    return replace(
        plan, offloaded=not on_cpu and plan.recompute and activations.bytes_of(plan) > budget_bytes
    )


def _fit(plan: Plan, workload: Workload, device: torch.device, budget_bytes: int) -> Plan:
    """As `fit`, but offloads only what the host's memory can hold."""
    on_cpu, fewest_passes = device.type == "cpu", gathers_between_gpus(plan, device)
    plan = fit(plan, workload.activations, budget_bytes, on_cpu=on_cpu, fewest_passes=fewest_passes)
    return replace(plan, offloaded=plan.offloaded and workload.can_offload(device))


def muon_dtype(plan: Plan, device: torch.device) -> torch.dtype:
    """Muon can need more arithmetic than the passes, so a GPU gives it their precision."""
    return torch.float32 if device.type == "cpu" else plan.dtype


def back_off(plan: Plan, layers: int, *, on_cpu: bool = True) -> Plan | None:
    """The next plan that keeps fewer activations; None if there is none."""
    if plan.micro_rows > 1:
        return replace(plan, micro_rows=math.ceil(plan.micro_rows / 2))
    if plan.checkpointed_layers < layers:
        checkpointed = min(layers, plan.checkpointed_layers + math.ceil(layers / 2))
        return replace(plan, checkpointed_layers=checkpointed)
    return None if on_cpu or plan.offloaded else replace(plan, offloaded=True)


def plan_after_oom(
    plan: Plan, workload: Workload, device: torch.device, formats: Sequence[int | None]
) -> Plan | None:
    """The plan to try after `plan` ran out of memory; None if there is no smaller one."""
    activations = workload.activations
    smaller = back_off(plan, activations.layers, on_cpu=not workload.can_offload(device))
    if gathers_between_gpus(plan, device) and plan.checkpointed_layers < activations.layers:
        smaller = replace(plan, checkpointed_layers=activations.layers)
    if smaller is None and plan.spare_bytes > activations.bytes_of(plan):
        smaller = plan
    if smaller is None:
        last = replace(plan, spare_bytes=0) if plan.spare_bytes and plan.recompute else None
        return smaller_base(plan, workload, formats) or last
    # The micro-batch that failed may have been a short one that filled the spare memory.
    return replace(smaller, spare_bytes=min(plan.spare_bytes, activations.bytes_of(smaller)))


def smaller_base(plan: Plan, workload: Workload, formats: Sequence[int | None]) -> Plan | None:
    """`plan` with the next of `formats`, or else with more streamed layers; None if neither is left."""
    # Another format would be compiled again, without a test.
    plan, layers = plan.uncompiled(), len(workload.layer_weights)
    if later := [bits for bits in formats if bits is not None and bits < (plan.bits or 16)]:
        return plan.with_bits(later[0])
    if not _can_stream(workload) or plan.streamed_layers == layers:
        return None
    return replace(plan, streamed_layers=min(layers, max(2, plan.streamed_layers) + math.ceil(layers / 4)))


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
        streamed_layers=max(plan.streamed_layers for plan in plans),
        spare_bytes=min(plan.spare_bytes for plan in plans),
        sharded=any(plan.sharded for plan in plans),
        products=plans[0].products if len({plan.products for plan in plans}) == 1 else None,
    )


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
