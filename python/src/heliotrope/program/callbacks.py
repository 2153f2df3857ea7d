"""Calls the `TrainerCallback`s of transformers with the losses that the program reports."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from heliotrope.program.models import library

_SERVED = ("on_init_end", "on_train_begin", "on_log", "on_evaluate", "on_train_end")
_LOGGED = {"loss": "loss", "grad_norm": "gradNorm", "learning_rate": "learningRate", "step": "step"}


def log_of(record: Mapping[str, Any]) -> dict[str, Any] | None:
    """The entry of `log_history` for a record of metrics.jsonl, if it has one."""
    if record["kind"] == "evaluation":
        return {"eval_loss": record["loss"], "step": record["runStep"]}
    progress = record["progress"] if record["kind"] == "progress" else {}
    if progress.get("loss") is None or not progress["step"]:
        return None
    return {name: progress.get(key) for name, key in _LOGGED.items()}


def problem_of(callback: Any) -> str | None:
    kinds = (callback if isinstance(callback, type) else type(callback)).__mro__
    names = [kind.__name__ for kind in kinds]
    if "TrainerCallback" not in names:
        return f"{names[0]} is not a TrainerCallback. Remove it."
    own = {name for kind in kinds[: names.index("TrainerCallback")] for name in vars(kind)}
    others = sorted(name for name in own if name.startswith("on_") and name not in _SERVED)
    if not others:
        return None
    is_built_in = kinds[0].__module__.startswith(("transformers.", "trl."))
    remedy = "Remove it; see `report_to=`." if is_built_in else "Move that code to on_log or on_evaluate."
    return f"{', '.join(others)} of {names[0]} cannot be called, as the model trains elsewhere. {remedy}"


class Callbacks:
    def __init__(self, callbacks: Sequence[Any], args: Any) -> None:
        transformers = library("transformers")
        self._callbacks = [each() if isinstance(each, type) else each for each in callbacks]
        self._args = args
        self._state, self._control = transformers.TrainerState(), transformers.TrainerControl()
        self._seen: set[tuple[str | None, int]] = set()

    @property
    def has_stopped(self) -> bool:
        return bool(self._control.should_training_stop)

    def call(self, hook: str, **values: Any) -> None:
        for callback in self._callbacks:
            control = getattr(callback, hook)(self._args, self._state, self._control, **values)
            self._control = control or self._control

    def take(self, report: Mapping[str, Any]) -> bool:
        """:returns: whether a callback asks to stop"""
        record = report["record"]
        log = log_of(record)
        if log is not None and (key := (record.get("island"), log["step"])) not in self._seen:
            self._seen.add(key)
            self._state.global_step, self._state.max_steps = log["step"], report["steps"]
            self._state.log_history.append(log)
            logs = {name: value for name, value in log.items() if name != "step"}
            self.call("on_log", logs=logs)
            if "eval_loss" in logs:
                self.call("on_evaluate", metrics=logs)
        return self.has_stopped
