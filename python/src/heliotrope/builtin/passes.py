"""The forward and backward passes of one rank, in micro-batches. `learner.py` applies the gradients."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from heliotrope.builtin import devices
from heliotrope.builtin.batch import Batch, Numbers
from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.kernels.eight_bit import EIGHT_BIT, PRODUCTS
from heliotrope.builtin.losses import TASK_LOSSES, chunked_cross_entropy, loss_of
from heliotrope.builtin.micro_batches import Divider, MicroBatch
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.router_loss import with_router_loss
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.builtin.offloading import Offloading
from heliotrope.builtin.plan import Plan
from heliotrope.builtin.sharding.casts import recasting_weights


class Passes:
    """Runs a model on this rank's rows of a batch. Only a sharded model uses collectives."""

    def __init__(self, divider: Divider) -> None:
        self.divider, self._device = divider, divider.device
        self.offloading = Offloading(divider.device)
        # Called with the rows of each micro-batch, once its gradient has been added.
        self.after_micro_batch: Callable[[Sequence[int]], None] = lambda _: None

    def count(self, batch: Batch) -> int:
        """The number of terms in the batch's summed loss."""
        return int(batch.weights.sum(dtype="float64"))

    def accumulate(
        self, batch: Batch, plan: Plan, masks: DropoutMasks, step: int, loss_weight: float
    ) -> Tensor:
        """Add the gradient of `loss_weight` times the summed loss to each `grad`. Returns the summed loss."""
        raise NotImplementedError

    def measure(self, batch: Batch, plan: Plan) -> Tensor:
        """The summed loss, and the number of correct predictions if the task has any."""
        raise NotImplementedError

    @contextmanager
    def _forward(self, plan: Plan) -> Iterator[None]:
        """The context of one forward pass."""
        half = devices.HALF_TYPES.get(plan.precision)
        saving: AbstractContextManager[None] = nullcontext()
        if torch.is_grad_enabled() and (plan.offloaded or plan.sharded):
            saving = self.offloading.saving() if plan.offloaded else recasting_weights()
        with torch.autocast(self._device.type, half, enabled=half is not None), saving:
            yield

    def _on_device(self, *arrays: Numbers) -> list[Tensor]:
        return [torch.from_numpy(array).to(self._device) for array in arrays]


class ExamplePasses(Passes):
    """For a model with one output per row: of a table, an image, or a text to classify."""

    def __init__(self, model: nn.Module, divider: Divider, smoothing: float) -> None:
        super().__init__(divider)
        self._model, self._smoothing = model, smoothing
        self._loss = TASK_LOSSES[model.objective] if isinstance(model, TaskModel) else loss_of
        self._compiled: Any = None

    def accumulate(
        self, batch: Batch, plan: Plan, masks: DropoutMasks, step: int, loss_weight: float
    ) -> Tensor:
        if isinstance(self._model, TaskModel):
            self._model.configure(plan.checkpointed_layers)
        if plan.compiled and self._compiled is None:
            self._compiled = torch.compile(self._model)
        model = self._compiled if plan.compiled else self._model
        loss_sum = torch.zeros((), device=self._device)
        with devices.tf32(plan.precision == "tf32"):
            for rows, inputs, targets, weights in self._micro_batches(batch, plan):
                with self._forward(plan):
                    outputs = model(inputs, masks.of(step, self._device, np.array(rows)))
                    loss = self._loss(outputs, targets, weights, self._smoothing)
                torch.autograd.backward(loss * loss_weight)
                loss_sum += loss.detach()
                self.after_micro_batch(rows)
        return loss_sum

    @torch.no_grad()
    def measure(self, batch: Batch, plan: Plan) -> Tensor:
        sums = torch.zeros(2, device=self._device)
        with devices.tf32(plan.precision == "tf32"):
            for _, inputs, targets, weights in self._micro_batches(batch, plan):
                with self._forward(plan):
                    outputs = self._model(inputs)
                sums[0] += self._loss(outputs, targets, weights, 0)
                if not targets.is_floating_point():
                    sums[1] += (((outputs.argmax(1) == targets) & ~outputs.isnan().any(1)) * weights).sum()
        return sums

    def _micro_batches(self, batch: Batch, plan: Plan) -> Iterator[tuple[Any, ...]]:
        """The rows of each, and their inputs, targets and weights."""
        if isinstance(self._model, TaskModel) and (lengths_of := self._model.task.lengths) is not None:
            used = np.flatnonzero(batch.weights)
            groups = [used[each] for each in self.divider.by_length(lengths_of(batch.inputs)[used], plan)]
        else:
            own = np.arange(self.divider.ranks.index, len(batch.inputs), self.divider.ranks.count)
            groups = [own[at : at + plan.micro_rows] for at in range(0, len(own), plan.micro_rows)]
        for rows in groups:
            yield (
                rows.tolist(),
                *self._on_device(batch.inputs[rows], batch.targets[rows], batch.weights[rows]),
            )


class Targets(NamedTuple):
    """The tokens that a micro-batch predicts, row by row."""

    # The index of each one's predecessor in the flattened input.
    places: Tensor
    ids: Tensor
    weights: Tensor


class TextPasses(Passes):
    """For a language model. Logits are computed only for targets.

    :param records: each row is one record followed by padding, instead of a window of a long text
    """

    # The consecutive rows that must be in one pass.
    _unit_rows = 1

    def __init__(self, model: LanguageModel, divider: Divider, smoothing: float, *, records: bool) -> None:
        super().__init__(divider)
        self._model, self._smoothing, self._records = model, smoothing, records

    def accumulate(
        self, batch: Batch, plan: Plan, masks: DropoutMasks, step: int, loss_weight: float
    ) -> Tensor:
        loss_sum = torch.zeros((), device=self._device)
        with self._operators(plan):
            # Dropout gives a token of a common prefix other values in each row.
            for part, targets in self._micro_batches(batch, plan, may_share=masks.is_off):
                dropout = None if masks.is_off else masks.of(step, self._device, *part.origins())
                with self._training(plan, part):
                    hidden = part.hidden(self._model, targets.places, dropout)
                row_weights = (loss_weight * batch.weights[part.rows].sum(1)).tolist()
                hidden = with_router_loss(self._model, hidden, part.places, row_weights)
                losses = self._backward(hidden, targets.ids, loss_weight * targets.weights, plan)
                loss_sum += (losses * targets.weights).sum()
                self.after_micro_batch(part.rows)
        return loss_sum

    @torch.no_grad()
    def measure(self, batch: Batch, plan: Plan) -> Tensor:
        sums = torch.zeros(2, device=self._device)
        with self._operators(plan):
            for part, targets in self._micro_batches(batch, plan, may_share=True):
                sums[0] += self._losses(self._model, part, targets, plan).sum()
        return sums

    def _operators(self, plan: Plan) -> AbstractContextManager[Any]:
        """The context of both passes. Autograd recomputes checkpoints in its own threads."""
        stack = ExitStack()
        stack.enter_context(devices.tf32(plan.precision == "tf32"))
        stack.enter_context(devices.attention_shapes(are_fixed=not self._records))
        if plan.products is not None:
            stack.enter_context(EIGHT_BIT.using(PRODUCTS[plan.products]))
        return stack

    def _training(self, plan: Plan, part: MicroBatch) -> AbstractContextManager[None]:
        """The context of a forward pass with gradients, whose size may differ from the planned one."""
        own = self.divider.activations.for_tokens(plan, part.memory_tokens)
        self._model.configure(own.checkpointed_layers, compiled=own.compiled)
        return self._forward(own)

    @torch.no_grad()
    def _losses(self, model: LanguageModel, part: MicroBatch, targets: Targets, plan: Plan) -> Tensor:
        """The weighted cross-entropy of each target."""
        with self._forward(plan):
            hidden = part.hidden(model, targets.places)
        return targets.weights * chunked_cross_entropy(hidden, model.head, targets.ids, dtype=plan.dtype)[0]

    def _backward(self, hidden: Tensor, ids: Tensor, weights: Tensor, plan: Plan) -> Tensor:
        """Add the gradient of the weighted sum of cross-entropies. Returns them, without their weights."""
        options: dict[str, Any] = {
            "dtype": plan.dtype,
            "smoothing": self._smoothing,
            "compiled": plan.compiled,
        }
        losses, gradient = chunked_cross_entropy(hidden, self._model.head, ids, weights, **options)
        # False if only the head is trained.
        if hidden.requires_grad:
            torch.autograd.backward(hidden, gradient)
        return losses

    def _micro_batches(
        self, batch: Batch, plan: Plan, *, may_share: bool
    ) -> Iterator[tuple[MicroBatch, Targets]]:
        length = batch.weights.shape[1]
        # Causal attention never reads the tokens after the last target.
        ends = ((batch.weights != 0) * np.arange(1, length + 1)).max(1)
        ids = {row: batch.inputs[row, : max(1, ends[row])] for row in self._rows_of(batch)}
        parts = (
            self.divider.of_records(self._model, ids, plan, unit_rows=self._unit_rows, may_share=may_share)
            if self._records
            else self.divider.of_windows(ids, length, plan)
        )
        for part in parts:
            columns = [np.flatnonzero(batch.weights[row]) for row in part.rows]
            arrays = (part.places, batch.targets[part.rows], batch.weights[part.rows])
            joined = [
                np.concatenate([row[at] for row, at in zip(each, columns, strict=True)]) for each in arrays
            ]
            if len(joined[0]) > 0:
                yield part, Targets(*self._on_device(*joined))

    def _rows_of(self, batch: Batch) -> Sequence[int]:
        """Those that are no padding."""
        return np.flatnonzero(batch.weights.any(1)).tolist()
