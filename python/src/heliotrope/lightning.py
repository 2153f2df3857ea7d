"""Callback that runs a Lightning `Trainer` as an island."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import lightning
import torch
from lightning.pytorch.callbacks import BaseFinetuning
from torch import nn

from heliotrope.torch.island import Island, join


class HeliotropeCallback(lightning.Callback):
    """Joins a run from a `lightning.Trainer`, and stops the Trainer when the run ends.

    The island's state is saved in each Trainer checkpoint. Example::

        trainer = lightning.Trainer(max_steps=-1, callbacks=[HeliotropeCallback(link)])
    """

    def __init__(
        self,
        link: str | None = None,
        *,
        model: Callable[[lightning.LightningModule], nn.Module] = lambda module: module,
        **options: Any,
    ) -> None:
        """Accepts the arguments of :func:`heliotrope.join`, except `optimizer`.

        :param model: selects the model inside the LightningModule, if the run's parameter names lack its
            prefix
        """
        self._link = link
        self._model = model
        self._options = options
        self._island = Island(None)
        self._kept: dict[str, Any] = {}

    def on_train_start(self, trainer: lightning.Trainer, module: lightning.LightningModule) -> None:
        self._island.__exit__(None, None, None)
        # A fine-tuning callback unfreezes parameters later, without declaring which.
        unfreezes = any(isinstance(each, BaseFinetuning) for each in getattr(trainer, "callbacks", ()))
        options = {"trainable_later": ["*"], **self._options} if unfreezes else self._options
        self._island = join(self._link, self._model(module), trainer.optimizers, **options)
        self._island.load_state_dict(self._kept)
        self._island.__enter__()

    def on_train_batch_end(
        self,
        trainer: lightning.Trainer,
        module: lightning.LightningModule,
        outputs: torch.Tensor | Mapping[str, Any] | None,
        batch: Any,
        batch_index: int,
    ) -> None:
        loss = outputs["loss"] if isinstance(outputs, Mapping) else outputs
        if loss is not None:
            # Lightning has divided what training_step returned by the number of accumulated batches.
            batches = trainer.accumulate_grad_batches if module.automatic_optimization else 1
            self._island.loss(loss if batches == 1 else loss * batches)
        trainer.should_stop = trainer.should_stop or self._island.should_stop

    def on_train_end(self, trainer: lightning.Trainer, module: lightning.LightningModule) -> None:
        # A checkpoint may be saved after the end.
        self._kept = self._island.state_dict()
        self._island.__exit__(None, None, None)

    def on_exception(
        self, trainer: lightning.Trainer, module: lightning.LightningModule, error: BaseException
    ) -> None:
        self._island.__exit__(type(error), error, error.__traceback__)

    def state_dict(self) -> dict[str, Any]:
        return self._island.state_dict() or self._kept

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self._kept = state
