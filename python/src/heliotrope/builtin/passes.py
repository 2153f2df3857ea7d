"""The forward and backward passes of one rank, in micro-batches. `learner.py` applies the gradients."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext

import numpy as np
import torch
from torch import Tensor, nn

from heliotrope.builtin import devices
from heliotrope.builtin.data.batches import Batch, Numbers
from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.losses import TASK_LOSSES, chunked_cross_entropy, loss_of
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dropout
from heliotrope.builtin.models.prefix_tree import LENGTH_STEP
from heliotrope.builtin.models.router_loss import with_batch_router_loss
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.builtin.offloading import Offloading
from heliotrope.builtin.plan import Activations, Plan, gathers_between_gpus
from heliotrope.builtin.prefix_sharing import Pack, PrefixSharing, pass_cost, tree_hidden
from heliotrope.builtin.ranks import Ranks
from heliotrope.builtin.sharding.casts import recasting_weights


class Passes:
    """Runs a model on this rank's rows of a batch. Only a sharded model uses collectives.

    :param activations: adapts the plan to short micro-batches; without it, each one follows the plan
    :param records: each row is one record, followed by padding
    :param sharded: the model's output layer can be used only after `hidden`
    :param sharing: lets records compute their common prefixes once
    """

    def __init__(
        self,
        model: nn.Module,
        device: torch.device,
        ranks: Ranks,
        smoothing: float,
        activations: Activations | None = None,
        *,
        records: bool = False,
        sharded: bool = False,
        sharing: PrefixSharing | None = None,
    ) -> None:
        self._model, self._device, self._ranks, self._smoothing = model, device, ranks, smoothing
        self._activations, self._records, self._sharing = activations, records, sharing
        self._chunked = (
            model
            if isinstance(model, LanguageModel) and (records or sharded or model.chunks_logits)
            else None
        )
        self._loss = TASK_LOSSES[model.objective] if isinstance(model, TaskModel) else loss_of
        self._compiled_model: nn.Module | None = None
        self.offloading = Offloading(device)
        # Called with the rows of each micro-batch, once its gradient has been added.
        self.after_micro_batch: Callable[[Sequence[int]], None] | None = None

    def count(self, batch: Batch) -> int:
        """The number of terms in the batch's summed loss."""
        return int(batch.weights.sum(dtype="float64"))

    def accumulate(
        self, batch: Batch, plan: Plan, masks: DropoutMasks, step: int, loss_weight: float
    ) -> Tensor:
        """Add the gradient of `loss_weight` times the summed loss to each `grad`. Returns the summed loss."""
        forward = self._prepare(plan)
        half = devices.HALF_TYPES.get(plan.precision)
        autocast = torch.autocast(self._device.type, half, enabled=half is not None)
        loss_sum = torch.zeros((), device=self._device)
        with devices.tf32(plan.precision == "tf32"):
            # Dropout gives a token of a common prefix other values in each row.
            for pack in self._micro_batches(batch, plan, may_share=masks.is_off):
                rows = pack.rows
                dropout = masks.of(step, rows, self._device)
                if self._chunked is None:
                    inputs, targets, weights = self._tensors(batch, rows)
                    with autocast, self._offloading(plan):
                        loss = self._loss(forward(inputs, dropout), targets, weights, self._smoothing)
                    balanced = with_batch_router_loss(self._model, loss, batch.weights[rows], loss_weight)
                    torch.autograd.backward(balanced * loss_weight)
                elif batch.weights[rows].any():
                    # A compiled block would be compiled again for each length.
                    inputs, positions, targets, weights = self._targets(batch, rows, trim=not plan.compiled)
                    with autocast, self._planned(plan, pack.tree_tokens or inputs.numel()):
                        hidden = self._hidden(self._chunked, batch, pack, inputs, dropout)
                    hidden = hidden.flatten(0, 1).index_select(0, positions)
                    hidden = with_batch_router_loss(self._model, hidden, batch.weights[rows], loss_weight)
                    loss, gradient = chunked_cross_entropy(
                        hidden,
                        self._chunked.head,
                        targets,
                        weights,
                        dtype=half or torch.float32,
                        smoothing=self._smoothing,
                        gradient_scale=loss_weight,
                    )
                    # False if only the head is trained.
                    if hidden.requires_grad:
                        torch.autograd.backward(hidden, gradient)
                else:
                    continue
                loss_sum += loss.detach()
                if self.after_micro_batch is not None:
                    self.after_micro_batch(np.arange(len(batch.inputs))[rows].tolist())
        return loss_sum

    @torch.no_grad()
    def measure(self, batch: Batch, plan: Plan) -> Tensor:
        """In float32: the summed loss, and a classifier's number of correct predictions."""
        sums = torch.zeros(2, device=self._device)
        with devices.tf32(False):
            for pack in self._micro_batches(batch, plan, may_share=True):
                rows = pack.rows
                if self._chunked is None:
                    inputs, targets, weights = self._tensors(batch, rows)
                    outputs = self._model(inputs)
                    sums[0] += self._loss(outputs, targets, weights, 0)
                    if outputs.ndim == 2 and not targets.is_floating_point():
                        hits = (outputs.argmax(1) == targets) & ~outputs.isnan().any(1)
                        sums[1] += (hits * weights).sum()
                elif batch.weights[rows].any():
                    inputs, positions, targets, weights = self._targets(batch, rows, trim=True)
                    hidden = self._hidden(self._chunked, batch, pack, inputs).flatten(0, 1)[positions]
                    head = self._chunked.head
                    sums[0] += chunked_cross_entropy(hidden, head, targets, weights, dtype=torch.float32)[0]
        return sums

    def _hidden(
        self, model: LanguageModel, batch: Batch, pack: Pack, inputs: Tensor, dropout: Dropout | None = None
    ) -> Tensor:
        """The head's input [rows, length, width]. `inputs` has the pack's padded rows."""
        if pack.tree_tokens:
            return tree_hidden(model, self._unpadded(batch, pack.rows), inputs.shape[1], self._device)
        return model.hidden(inputs, dropout and dropout.shortened(inputs.shape[1]))

    def _prepare(self, plan: Plan) -> nn.Module:
        """Apply the plan's checkpointing and compilation, and return the model to call."""
        if isinstance(self._model, LanguageModel):
            self._model.configure(plan.checkpointed_layers, compiled=plan.compiled)
        elif isinstance(self._model, TaskModel):
            self._model.configure(plan.checkpointed_layers)
        elif plan.compiled:
            if self._compiled_model is None:
                self._compiled_model = torch.compile(self._model)  # type: ignore[assignment]
            return self._compiled_model  # type: ignore[return-value]
        return self._model

    def _planned(self, plan: Plan, tokens: int) -> AbstractContextManager[None]:
        """Prepare the forward pass of a micro-batch, whose size may differ from the planned one."""
        own = plan if self._activations is None else self._activations.for_tokens(plan, tokens)
        self._prepare(own)
        return self._offloading(own)

    def _offloading(self, plan: Plan) -> AbstractContextManager[None]:
        if plan.sharded and not plan.offloaded:
            return recasting_weights()
        return self.offloading.saving() if plan.offloaded else nullcontext()

    def _micro_batches(self, batch: Batch, plan: Plan, *, may_share: bool) -> list[Pack]:
        """Each of n ranks takes every n-th row."""
        ranks = self._ranks
        if isinstance(self._model, TaskModel) and (lengths_of := self._model.task.lengths) is not None:
            return [Pack(group) for group in self._by_length(batch, lengths_of(batch.inputs), plan)]
        if not self._records or plan.compiled:
            span = ranks.count * plan.micro_rows
            starts = range(ranks.index, len(batch.inputs), span)
            return [Pack(slice(at, at + span, ranks.count)) for at in starts]
        groups = self._by_length(batch, _lengths_of(batch.weights), plan)
        if self._sharing is None or not (may_share and groups):
            return [Pack(group) for group in groups]
        own = np.concatenate(groups)
        return self._sharing.packs(dict(zip(own, self._unpadded(batch, own), strict=True)), groups, plan)

    def _by_length(self, batch: Batch, lengths: Numbers, plan: Plan) -> list[Numbers]:
        """Groups records of similar length, up to the tokens that suit the plan.

        Each has its own row, because no attention mask isolates them in recurrent or convolutional layers.
        """
        max_tokens = plan.micro_rows * batch.inputs.shape[1]
        if self._activations is not None and not gathers_between_gpus(plan, self._device):
            max_tokens = self._activations.pass_tokens(plan)
        # A record joins a group if its padding costs no more than another pass would.
        max_padding = pass_cost(plan, self._device)
        groups: list[list[int]] = []
        longest = 0
        order = [row for row in np.argsort(-lengths, kind="stable") if batch.weights[row].any()]
        for row in order[self._ranks.index :: self._ranks.count]:
            if (
                not groups
                or longest - lengths[row] > max_padding
                or (len(groups[-1]) + 1) * longest > max_tokens
            ):
                groups.append([])
                longest = lengths[row]
            groups[-1].append(row)
        return [np.array(group) for group in groups]

    def _unpadded(self, batch: Batch, rows: Numbers) -> list[Numbers]:
        """Each row's input tokens up to its last target."""
        lasts = _last_targets(batch.weights[rows])
        return [batch.inputs[row, : last + 1] for row, last in zip(rows, lasts, strict=True)]

    def _tensors(self, batch: Batch, rows: slice | Numbers) -> list[Tensor]:
        return self._on_device(batch.inputs[rows], batch.targets[rows], batch.weights[rows])

    def _targets(self, batch: Batch, rows: slice | Numbers, *, trim: bool) -> list[Tensor]:
        """The input tokens; and the flat position, token id and weight of each target.

        :param trim: drop the padding after the last target, which causal attention never reads
        """
        length = _lengths_of(batch.weights[rows]).max() if trim else batch.weights.shape[1]
        inputs, targets, weights = (
            each[rows, :length] for each in (batch.inputs, batch.targets, batch.weights)
        )
        positions = np.flatnonzero(weights)
        return self._on_device(inputs, positions, targets.ravel()[positions], weights.ravel()[positions])

    def _on_device(self, *arrays: Numbers) -> list[Tensor]:
        return [torch.from_numpy(array).to(self._device) for array in arrays]


def _lengths_of(weights: Numbers) -> Numbers:
    """Each row's tokens up to its last target, rounded up to a positive multiple of the length step."""
    lengths: Numbers = np.minimum(weights.shape[1], (_last_targets(weights) // LENGTH_STEP + 1) * LENGTH_STEP)
    return lengths


def _last_targets(weights: Numbers) -> Numbers:
    positions: Numbers = ((weights != 0) * np.arange(weights.shape[1])).max(1)
    return positions
