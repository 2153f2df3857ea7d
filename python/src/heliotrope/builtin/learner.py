"""A run's model and optimizers, equivalent to `src/ml/training/trainer.ts`. The caller supplies the batches.

Each step accumulates gradients over micro-batches (`passes.py`), clips their norm, and updates the model.
`plan.py` chooses how; a step that runs out of memory is repeated with a smaller plan. `training_state.py` has
the gradients and optimizers. Ranks that cannot each hold them pool their memory (`sharding/`). `tuning.py`
decides whether to compile.
"""

from __future__ import annotations

import gc
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import torch
import torch.distributed as dist
from torch import Tensor, nn

from heliotrope import _platform
from heliotrope._interruption import StepInterruptedError
from heliotrope.builtin import devices
from heliotrope.builtin.batch import Batch
from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.kernel_choice import Kernels
from heliotrope.builtin.loss_scale import LossScale
from heliotrope.builtin.memory_estimate import has_records, memory_remedy, require_host_memory, workload_of
from heliotrope.builtin.micro_batches import Divider
from heliotrope.builtin.models.attention import bound_attention
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.routing import sort_routed_tokens
from heliotrope.builtin.models.weights import Holding, allocate, load_matrices
from heliotrope.builtin.passes import ExamplePasses, Passes, TextPasses
from heliotrope.builtin.plan import (
    Plan,
    choose_plan,
    common_plan,
    formats_of,
    muon_dtype,
    plan_after_oom,
    smaller_base,
)
from heliotrope.builtin.preference import PreferencePasses, load_reference
from heliotrope.builtin.ranks import Ranks
from heliotrope.builtin.schedule import schedule_factor
from heliotrope.builtin.sharding_choice import choose_sharding, sharded_model
from heliotrope.builtin.training_state import TrainingState
from heliotrope.builtin.tuning import Outcome, Tuner
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation

# Consecutive steps with non-finite gradients after which training counts as diverged.
_MAX_SKIPPED = 10
# A verifier on a CPU leaves a larger base on disk.
_MAX_VERIFIER_BASE_BYTES = 2**30


@dataclass(frozen=True)
class StepResult:
    # Mean loss before the update: nats per token, example or pair, or squared error for regression.
    loss: float
    # Global gradient norm before clipping.
    grad_norm: float
    # Tokens or examples trained on; 0 for a skipped step.
    tokens: int
    # The gradient was not finite, so the parameters and optimizer state are unchanged.
    skipped: bool


@dataclass(frozen=True)
class DataShape:
    """The sizes that a model takes from its data."""

    # The tokenizer's vocabulary size; 0 for tables and images.
    vocabulary: int = 0
    # Shape of one example of a table or image data set.
    example: tuple[int, ...] = ()
    # Number of classes or regression targets.
    outputs: int = 0


class StepObserver(Protocol):
    """Sees a step's flat gradient, or this rank's shard of it, which is multiplied by the loss scale."""

    def start_passes(self) -> None:
        """The gradient starts from zero. This recurs if the passes are repeated."""

    def after_micro_batch(self, rows: Sequence[int], gradients: Tensor) -> None:
        """Not called with several ranks, or for preference pairs."""

    def before_update(self, gradients: Tensor, loss_scale: float) -> None: ...


class Learner:
    """One island's model and optimizers. Not thread-safe; all ranks must make the same calls in order.

    :param job: the resolved run file
    :param seed: the island's seed, for dropout
    :param base: safetensors file with the frozen weights, if the model has any
    :param compile: use `torch.compile`, which needs a warm-up; None uses it on a GPU if it pays
    :param ranks: the island's process group; each of n ranks computes every n-th row of the batch. If a
        device cannot hold the state, it is sharded, and `parameters` and `state` are distributed tensors.
    :param exact: use the run's precision and the original base, so that other devices can repeat the steps
    :param verifies: compute in float32 on the base of `model.quantization`, in bounded memory
    :param memory_bytes: device memory to plan for, instead of all that is free
    :param report: receives a sentence whenever `plan` changes, or cannot be compiled
    :raises HelioError: HELIO-4006 for an unsupported model, HELIO-2003 if it does not fit in memory
    """

    def __init__(
        self,
        job: Mapping[str, Any],
        data: DataShape,
        *,
        seed: int,
        device: torch.device,
        base: Path | None = None,
        compile: bool | None = None,
        ranks: dist.ProcessGroup | None = None,
        exact: bool = False,
        verifies: bool = False,
        memory_bytes: int | None = None,
        report: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._job, self._device, self.ranks, self._report = job, device, Ranks(ranks), report
        self._is_text = not data.example
        with torch.device("meta"):
            self.model = build_model(job, data.vocabulary, list(data.example), data.outputs)
        free_bytes = devices.free_bytes(device) if memory_bytes is None else memory_bytes
        sizes = partial(workload_of, self.model, job, data.example, base, device, ranks=self.ranks.count)
        choice = choose_sharding(job, sizes, device, free_bytes, self.ranks)
        workload, self._obstacle = choice.workload, choice.obstacle
        if choice.obstacle:
            report(f"each device holds the whole model. {choice.obstacle}")
        self.divider = Divider(workload.activations, device, self.ranks)
        self._sharded = sharded_model(self.model, device, ranks) if workload.sharded else None
        own = choose_plan(
            job, workload, device, free_bytes, exact=exact, precision="float32" if verifies else None
        )
        self._streams_rows = (
            verifies and device.type == "cpu" and workload.base_bytes > _MAX_VERIFIER_BASE_BYTES
        )
        self._formats = formats_of(job, workload, device, exact=exact)
        if self._streams_rows:
            layers = workload.activations.layers
            own = replace(own, micro_rows=1, checkpointed_layers=layers, streamed_layers=0, spare_bytes=0)
            workload = replace(workload, base_bytes=0, quantized_base_bytes=0, four_bit_base_bytes=0)
        self.plan = common_plan(self.ranks.gather(own))
        self._kernels = Kernels(report)
        # Another device must be able to repeat exact steps closely, and RL computes in float32.
        if not (exact or verifies or "rl" in job or "classifier" in job["model"]):
            self._kernels.choose(self.model, device, self.plan, records=has_records(job) or "dpo" in job)
        wanted = False if verifies or (exact and compile is None) else compile
        self._tuner = Tuner(job, self.model, device, self.ranks, report, wanted=wanted)
        self._may_round = not exact
        self._workload, self._base = workload, base
        # The models that share the frozen matrices, and how those are held now.
        self._models: list[nn.Module] = [self.model]
        self._holding: Holding | None = None
        self.ranks.together(lambda: self._allocate(base))
        if self._sharded is not None:
            with self._explaining_memory():
                self._sharded.warm_up()
        # A rank may have had to shrink its base.
        self.plan = common_plan(self.ranks.gather(self.plan))

        # Position in the learning rate schedule and the data, including skipped steps.
        self.steps = 0
        # Steps by which the learning rate schedule is ahead of that, when islands share the run's steps.
        self.schedule_lead = 0.0
        # Multiplies the scheduled learning rate, when several islands train.
        self.rate_factor = 1.0
        # Optimizer updates so far, for Adam's bias correction.
        self._age = 0
        self._scale = LossScale.for_precision(self.plan.precision)
        self._skipped_in_a_row = 0
        self._observer: StepObserver | None = None

        inner = job["inner"]
        # The masks follow the run's micro-batches, whatever the plan.
        rows = job["batch"] // inner["microBatches"]
        shape = (rows, job["context"]) if self._is_text else (rows,)
        self._masks = DropoutMasks(
            seed, inner["dropout"], inner["microBatches"], shape, self.model.dropout_widths
        )

    @property
    def planned_bytes(self) -> int:
        """The device memory that a step of full rows is expected to need at its peak."""
        return self._workload.peak_bytes(self.plan)

    def observe(self, observer: StepObserver) -> None:
        # A verifier's tolerance does not cover 8-bit products.
        self._observer, self._may_round = observer, False
        if self.ranks.count == 1:
            self._passes.after_micro_batch = partial(observer.after_micro_batch, gradients=self._gradients)

    def step(self, batch: Batch) -> StepResult:
        """Take one optimizer step. Every rank passes the whole batch.

        :raises HelioError: HELIO-2002 after too many consecutive non-finite gradients; HELIO-2003 if even
            the smallest plan runs out of memory
        """
        tokens = int(batch.weights.sum(dtype="float64"))
        terms = max(1, self._passes.count(batch))

        def accumulate(plan: Plan) -> Tensor:
            loss_weight = self._scale.value / terms
            try:
                return self._passes.accumulate(batch, plan, self._masks, self.steps, loss_weight)
            except StepInterruptedError:
                if plan.sharded:
                    # The other ranks wait in this pass. They raise the same error.
                    raise
                # No loss has this value. The sum over ranks keeps it, so they all abandon the step.
                return torch.full((), -math.inf, device=self._device)

        def rehearse(plan: Plan) -> Outcome:
            """This rank's passes, without an update."""
            self._state.zero_gradients()
            with self._kernels.active():
                return Outcome.of(accumulate(plan) / terms, self._gradients)

        steps_left = self._job["stop"]["steps"] - self.steps - self.schedule_lead
        self.plan = self._tuner.tuned(self.plan, steps_left, rehearse, may_round=self._may_round)
        first_scale, started_s = self._scale.value, time.perf_counter()
        while True:
            loss_sum, gradient_norm = self.differentiate(accumulate, ())
            # Read both values at once, because each read synchronizes with the device.
            loss, norm = torch.stack([loss_sum / terms, gradient_norm]).tolist()
            if loss == -math.inf:
                raise StepInterruptedError
            if (math.isfinite(loss) and math.isfinite(norm)) or not self._avoid_overflow(loss, first_scale):
                self._tuner.count_step(time.perf_counter() - started_s)
                return self.update(loss, norm / self._scale.value, tokens)

    def clipped_gradient(self, batch: Batch, max_norm: float) -> Tensor:
        """For DP-SGD: the flat sum of the rows' clipped gradients. A row that overflows adds nothing."""
        total = torch.zeros_like(self._gradients)
        for row in batch.weights.nonzero()[0]:
            at = slice(row, row + 1)
            one = Batch(batch.inputs[at], batch.targets[at], batch.weights[at])
            work = partial(self._passes.accumulate, one, masks=self._masks, step=self.steps, loss_weight=1)
            if math.isfinite(norm := float(self.differentiate(work, ())[1])):
                total.add_(self._gradients, alpha=min(1, max_norm / (norm * (1 + 1e-4) + 1e-6)))
        return total

    def apply_gradient(self, gradient: Tensor) -> None:
        """Take an optimizer step with a flat gradient, which is not clipped again."""
        self.steps += 1
        self._gradients.copy_(gradient)
        with self._explaining_memory():
            self._update(1)

    @property
    def _chose_float16(self) -> bool:
        """Whether float16 is this island's own choice, which it may give up."""
        return self.plan.precision == "float16" and self._job["inner"]["precision"] != "float16"

    def _avoid_overflow(self, loss: float, first_scale: float) -> bool:
        """Lower the loss scale, or give up float16 if the model's own values exceed its range.

        :returns: whether to repeat the step. Skipping it, as `GradScaler` does, would drop its records.
        """
        if math.isfinite(loss) and self._scale.lower():
            return True
        if not self._chose_float16:
            if self.plan.precision == "float16":
                # The scale was not the cause, and a low one would make later gradients underflow.
                self._scale.value = first_scale
            return False
        self._scale, self.plan = LossScale(), replace(self.plan.uncompiled(), precision="float32")
        self._report(f"float16 overflowed; continuing with {self.plan.describe()}")
        return True

    def differentiate(self, work: Callable[[Plan], Tensor], shape: tuple[int, ...]) -> tuple[Tensor, Tensor]:
        """Replace the gradients by those that `work` accumulates on all ranks.

        :returns: the sum of the results of `work`, which have `shape`, and the gradient norm
        """

        def from_zero(plan: Plan) -> Tensor:
            self._state.zero_gradients()
            if self._observer is not None:
                self._observer.start_passes()
            return work(plan)

        return self.sum_over_ranks(from_zero, shape), self._state.reduce_gradients()

    @property
    def learning_rate(self) -> float:
        """The scheduled value of `inner.learningRate` in the latest step."""
        return float(self._job["inner"]["rate"]) * self._learning_rate_factor()

    def _learning_rate_factor(self) -> float:
        return self.rate_factor * schedule_factor(self._job, self.steps + self.schedule_lead)

    def update(self, loss: float, grad_norm: float, tokens: int) -> StepResult:
        """Clip the gradients and update the model, or skip the step if they are not finite."""
        self.steps += 1
        if self._observer is not None:
            self._observer.before_update(self._gradients, self._scale.value)
        if not (math.isfinite(loss) and math.isfinite(grad_norm)):
            return self._skip(loss, grad_norm)
        with self._explaining_memory():
            self._update(min(1, self._job["inner"]["clipNorm"] / (grad_norm + 1e-6)) / self._scale.value)
        return StepResult(loss, grad_norm, tokens, skipped=False)

    def evaluate(self, batches: Iterable[Batch]) -> Evaluation:
        """Evaluate in the plan's precision. The gradients stay, and all ranks pass the same batches."""

        def measure(batch: Batch, plan: Plan) -> Tensor:
            sums = self._passes.measure(batch, plan)
            # Sharded ranks cannot repeat their passes alone.
            may_overflow = plan.precision == "float16" and not (plan.sharded or sums.isfinite().all())
            return self._passes.measure(batch, replace(plan, precision="float32")) if may_overflow else sums

        sums = torch.zeros(2, device=self._device)
        tokens = 0
        for batch in batches:
            tokens += self._passes.count(batch)
            sums += self.sum_over_ranks(partial(measure, batch), (2,))
        loss_sum, correct = sums.tolist()
        is_classifier = (
            not self._is_text and self._job["model"].get("task", "classification") == "classification"
        )
        return Evaluation(loss_sum, tokens, round(correct) if is_classifier or "dpo" in self._job else None)

    @torch.no_grad()
    def anchor(self, taken: Mapping[str, Tensor]) -> None:
        """Record newly applied global parameters as the anchor of the FedProx term (`outer.proximal`)."""
        for name in taken.keys() & self.anchors.keys():
            self.anchors[name].copy_(taken[name])

    def state(self) -> dict[str, Tensor | float]:
        """Step counters, and optimizer state keyed by `parameter:name`. The tensors are not copies."""
        numbers = {
            "step": self.steps,
            "age": self._age,
            # Another engine or device may load the state, and would not use float16.
            "lossScale": 1.0 if self._chose_float16 else self._scale.value,
            "goodSteps": self._scale.good_steps,
        }
        return {**self._state.moments, **numbers}

    def load(self, state: Mapping[str, Tensor | float]) -> None:
        """Restore the result of `state`; missing tensors become zero. The caller restores the parameters."""
        self._state.load_moments(state)
        self.load_counters(state)

    def load_counters(self, state: Mapping[str, Tensor | float]) -> None:
        """Restore only the step counters of `state`."""
        self.steps, self._age = int(state["step"]), int(state["age"])
        self._scale.good_steps = int(state["goodSteps"])
        if not self._chose_float16:
            self._scale.value = float(state["lossScale"])
        self._state.set_age(self._age)

    def reseed(self, seed: int) -> None:
        """Set the seed of the dropout masks."""
        self._masks.reseed(seed)

    def _allocate(self, base: Path | None) -> None:
        """Allocate everything that outlives a step, so that a model that is too large fails now."""
        device = self._device
        if device.type == "cpu":
            require_host_memory(self._workload.resident_bytes(self.plan), self._job)
            if self.plan.sharded:
                _platform.return_freed_memory()
        with self._explaining_memory():
            if self._sharded is None:
                allocate(self.model, device, base)
            else:
                self._sharded.allocate(base)
            self._passes = self._new_passes(base)
            self._passes.offloading.report = self._report
            state = TrainingState(
                self._job, self.model, self.ranks, muon_dtype(self.plan, device), self._sharded
            )
        self._state, self._gradients = state, state.gradients
        # `TrainingState` describes these.
        self.parameters, self.shards, self.optimizers = state.parameters, state.shards, state.optimizers
        self.anchors, self.corrections = state.anchors, state.corrections
        for model in self._models:
            bound_attention(model)
            sort_routed_tokens(model)
        while not self._holds_base(self.plan):
            if (smaller := smaller_base(self.plan, self._workload, self._formats)) is None:
                raise self._out_of_memory()
            self.plan = smaller
        if device.type == "cpu" and self.plan.recompute:
            # Heap fragmentation would undo the saving. This follows the load, which it would slow.
            _platform.return_freed_memory()

    def _holds_base(self, plan: Plan) -> bool:
        """Load the frozen matrices as `plan` holds them, if they are not yet. False if they do not fit."""
        holding = Holding(plan.bits, plan.streamed_layers, self._streams_rows)
        if holding == self._holding or self._base is None:
            return True
        if self._holding is not None and not self._base.exists():
            # The cache has evicted the file since.
            return False
        self._holding = None
        try:
            load_matrices(self._models, self._device, self._base, holding, self._report)
            self._holding = holding
        except (RuntimeError, MemoryError) as error:
            if not devices.is_out_of_memory(error):
                raise
        if self._holding is None:
            self._release_memory()
        elif self._device.type == "cpu" and plan.four_bit:
            # Dequantized blocks would fragment the heap. This follows the load, which it would slow.
            _platform.return_freed_memory()
        return self._holding is not None

    def _release_memory(self) -> None:
        """After an error, whose traceback held tensors."""
        gc.collect()
        devices.release_cache(self._device)

    def _new_passes(self, base: Path | None) -> Passes:
        job, model, smoothing = self._job, self.model, self._job["inner"]["labelSmoothing"]
        if not isinstance(model, LanguageModel):
            return ExamplePasses(model, self.divider, smoothing)
        if "dpo" not in job:
            return TextPasses(model, self.divider, smoothing, records=has_records(job))
        reference = load_reference(job, model, self._device, base, streamed=self.plan.sharded)
        self._models.append(reference)
        return PreferencePasses(model, reference, self.divider, job["dpo"]["beta"])

    def sum_over_ranks(self, work: Callable[[Plan], Tensor], shape: tuple[int, ...]) -> Tensor:
        """Run `work` on each rank and add the results. If one rank has to change the plan, all adopt it."""
        result, plan = self._with_back_off(work)
        has_changed = plan is not self.plan
        if self.ranks.count > 1:
            # The flag travels with the result, so that an ordinary step needs no further collective.
            shared = torch.full((math.prod(shape) + 1,), float(has_changed), device=self._device)
            shared[:-1] = 0 if result is None else result
            self.ranks.add_up(shared)
            result, has_changed = shared[:-1].view(shape), bool(shared[-1])
        if has_changed:
            plans = [each for each in self.ranks.gather(plan) if each is not None]
            if len(plans) < self.ranks.count:
                raise self._out_of_memory()
            before, self.plan = self.plan, common_plan(plans)
            if self.plan.uncompiled() != before.uncompiled():
                self._report(f"ran out of memory; continuing with {self.plan.describe()}")
            if self.ranks.count > 1 and self.plan.bits != before.bits:
                # The ranks used different formats, and a verifier repeats a step in one.
                return self.sum_over_ranks(work, shape)
        assert result is not None
        return result

    def _with_back_off(self, work: Callable[[Plan], Tensor]) -> tuple[Tensor | None, Plan | None]:
        """The result of `work` and the plan that produced it, or None twice if no plan fits in memory."""
        plan: Plan | None = self.plan
        while plan is not None:
            if not self._holds_base(plan):
                plan = smaller_base(plan, self._workload, self._formats)
                continue
            try:
                with self._kernels.active():
                    result = work(plan) if self._sharded is None else self._sharded.run(partial(work, plan))
                return result, plan
            except Exception as error:
                if devices.is_out_of_memory(error):
                    plan = plan_after_oom(plan, self._workload, self._device, self._formats)
                elif plan.compiled:
                    # An error that the compiler did not cause is raised again by the next attempt.
                    reason = (str(error).strip() or type(error).__name__).splitlines()[0][:200]
                    self._report(f"torch.compile failed ({reason}); continuing without it")
                    plan = plan.uncompiled()
                elif not self._kernels.give_up(error):
                    raise
            self._release_memory()
            if self._sharded is not None:
                # All ranks have failed together, and must retry or give up together.
                plans = [each for each in self.ranks.gather(plan) if each is not None]
                plan = common_plan(plans) if len(plans) == self.ranks.count else None
        return None, None

    @contextmanager
    def _explaining_memory(self) -> Iterator[None]:
        try:
            yield
        except (RuntimeError, MemoryError) as error:
            if not devices.is_out_of_memory(error):
                raise
            raise self._out_of_memory() from None

    def _out_of_memory(self) -> HelioError:
        return HelioError(
            "HELIO-2003",
            f"Training ran out of memory on {devices.device_name(self._device)}. The weights and optimizer "
            f"state alone need {self._workload.resident_bytes(self.plan) / 1e9:.2f} GB.",
            f"{self._obstacle or 'Close other programs, or use another device.'} {memory_remedy(self._job)}",
        )

    def _update(self, gradient_factor: float) -> None:
        self._age += 1
        self._state.update(gradient_factor, self._learning_rate_factor())
        self._skipped_in_a_row = 0
        if self.plan.precision == "float16":
            self._scale.count_good_step()

    def _skip(self, loss: float, grad_norm: float) -> StepResult:
        if self._scale.lower():
            # Overflows are expected with loss scaling.
            return StepResult(loss, grad_norm, 0, skipped=True)
        self._skipped_in_a_row += 1
        if self._skipped_in_a_row < _MAX_SKIPPED:
            return StepResult(loss, grad_norm, 0, skipped=True)
        raise HelioError(
            "HELIO-2002",
            f"Training diverged: {_MAX_SKIPPED} steps in a row up to step {self.steps} had a loss or "
            f"gradient that is not finite (loss {loss}, gradient norm {grad_norm}).",
            "Lower inner.learningRate (and inner.adamLearningRate), or lengthen inner.warmupSteps.",
        )
