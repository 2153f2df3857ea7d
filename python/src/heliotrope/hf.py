"""Callback that runs a Hugging Face `Trainer` as an island."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch
from transformers import TrainerCallback, TrainerControl, TrainerState, TrainingArguments

from heliotrope.torch.island import Island, join

_STATE = "heliotrope.pt"


class HeliotropeCallback(TrainerCallback):
    """Joins a run from a `transformers.Trainer`, and stops the Trainer when the run ends.

    The island's state is saved in each Trainer checkpoint. Example::

        trainer = Trainer(model, TrainingArguments(max_steps=1_000_000), callbacks=[HeliotropeCallback(link)])
    """

    def __init__(self, link: str | None = None, **options: Any) -> None:
        """Accepts the arguments of :func:`heliotrope.join`, except `model` and `optimizer`."""
        self._link = link
        self._options = options
        self._island = Island(None)

    def on_train_begin(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **parts: Any
    ) -> None:
        # With auto_find_batch_size, the Trainer restarts with a new optimizer and skips on_train_end.
        self._island.__exit__(None, None, None)
        self._island = join(self._link, parts["model"], parts["optimizer"], **self._options)
        kept = _checkpoint(args, state) / _STATE
        if state.global_step > 0 and kept.exists():
            self._island.load_state_dict(torch.load(kept, weights_only=True))
        self._island.__enter__()

    def on_step_end(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **parts: Any
    ) -> None:
        control.should_training_stop = control.should_training_stop or self._island.should_stop

    def on_log(
        self,
        args: TrainingArguments,
        state: TrainerState,
        control: TrainerControl,
        logs: dict[str, float] | None = None,
        **parts: Any,
    ) -> None:
        if logs is not None and "loss" in logs:
            self._island.loss(logs["loss"], grad_norm=float(logs.get("grad_norm", 0.0)))

    def on_save(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **parts: Any
    ) -> None:
        kept = self._island.state_dict()
        if kept and state.is_world_process_zero:
            torch.save(kept, _checkpoint(args, state) / _STATE)

    def on_train_end(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **parts: Any
    ) -> None:
        self._island.__exit__(None, None, None)


def _checkpoint(args: TrainingArguments, state: TrainerState) -> Path:
    return Path(args.output_dir or ".") / f"checkpoint-{state.global_step}"
