"""Direct preference optimization (Rafailov et al., arXiv 2305.18290), with the sigmoid loss of TRL.

A pair's loss is −log σ(β · margin). The margin is the chosen answer's log-probability minus the rejected
one's, each relative to the reference model. As in TRL, dropout is off.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.batch import Batch
from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.losses import chunked_cross_entropy
from heliotrope.builtin.micro_batches import Divider, MicroBatch
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.router_loss import with_router_loss
from heliotrope.builtin.models.weights import Holding, allocate, load_matrices, materialize
from heliotrope.builtin.passes import TextPasses
from heliotrope.builtin.plan import Plan


def load_reference(
    job: Mapping[str, Any],
    policy: LanguageModel,
    device: torch.device,
    base: Path | None,
    *,
    streamed: bool = False,
) -> LanguageModel:
    """The frozen base model. It shares the policy's frozen matrices, so with LoRA it takes little memory.

    :param streamed: leave its blocks in `base`, because no rank of a sharded policy can hold them
    """
    with torch.device("meta"):
        reference = build_model({**job, "model": {**job["model"], "lora": None}}, policy.head.rows, [], 0)
    assert isinstance(reference, LanguageModel)
    reference.requires_grad_(False)
    if streamed and base is not None:
        allocate(reference, device, base)
        load_matrices(
            [reference], device, base, Holding(streamed_layers=reference.layer_count), lambda _: None
        )
    else:
        materialize(reference, device, base, quantized=False, shared_with=policy)
    return reference


class PreferencePasses(TextPasses):
    """Passes over batches whose rows 2i and 2i + 1 are a chosen and a rejected record."""

    _unit_rows = 2

    def __init__(self, model: LanguageModel, reference: LanguageModel, divider: Divider, beta: float) -> None:
        super().__init__(model, divider, 0, records=True)
        self._reference, self._beta = reference, beta

    def count(self, batch: Batch) -> int:
        assert batch.pairs is not None
        return batch.pairs

    def accumulate(
        self, batch: Batch, plan: Plan, masks: DropoutMasks, step: int, loss_weight: float
    ) -> Tensor:
        loss_sum, head = torch.zeros((), device=self._device), self._model.head
        with self._operators(plan):
            for part, targets in self._micro_batches(batch, plan, may_share=True):
                signs = self._signs(batch, part)
                before = self._losses(self._reference, part, targets, plan)
                with self._training(plan, part):
                    hidden = part.hidden(self._model, targets.places)
                hidden = with_router_loss(
                    self._model, hidden, part.places, [loss_weight / 2] * len(part.rows)
                )
                after = (
                    targets.weights * chunked_cross_entropy(hidden, head, targets.ids, dtype=plan.dtype)[0]
                )
                margins = self._beta * (signs * (before - after)).sum(1)
                loss_sum -= F.logsigmoid(margins).sum()
                # The loss's derivative by each target's cross-entropy.
                slopes = self._beta * (torch.sigmoid(-margins)[:, None] * signs).sum(0)
                self._backward(hidden, targets.ids, loss_weight * slopes * targets.weights, plan)
        return loss_sum

    @torch.no_grad()
    def measure(self, batch: Batch, plan: Plan) -> Tensor:
        """The summed loss, and the number of pairs with a positive margin."""
        sums = torch.zeros(2, device=self._device)
        with self._operators(plan):
            for part, targets in self._micro_batches(batch, plan, may_share=True):
                before, after = (self._losses(e, part, targets, plan) for e in (self._reference, self._model))
                margins = self._beta * (self._signs(batch, part) * (before - after)).sum(1)
                sums += torch.stack([-F.logsigmoid(margins).sum(), (margins > 0).sum()])
        return sums

    def _rows_of(self, batch: Batch) -> Sequence[int]:
        return range(2 * self.count(batch))

    def _signs(self, batch: Batch, part: MicroBatch) -> Tensor:
        """[pairs, targets]: 1 for the targets of a pair's chosen record, and −1 for the rejected one's."""
        rows = np.repeat(np.arange(len(part.rows)), np.count_nonzero(batch.weights[part.rows], axis=1))
        signs = (np.arange(len(part.rows) // 2)[:, None] == rows // 2) * (1 - 2 * (rows % 2))
        return self._on_device(signs.astype(np.float32))[0]
