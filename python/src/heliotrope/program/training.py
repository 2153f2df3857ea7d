"""`heliotrope.train`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from heliotrope.program.arguments import Options, PathName, Settings, call_of, runs_folder
from heliotrope.program.callbacks import Callbacks
from heliotrope.program.keywords import translate
from heliotrope.program.models import LoadedModel
from heliotrope.program.process import Process
from heliotrope.program.result import Result, finished, resume_hint


def train(
    settings: Settings | None = None,
    *,
    resume: PathName | bool | None = None,
    runs: PathName | None = None,
    device: str | None = None,
    engine: str | None = None,
    options: Options | None = None,
    **keys: Any,
) -> Result:
    """Run `heliotrope train`. An interrupt stops it with a checkpoint.

    :param settings: a run file's keys, or its path
    :param resume: an interrupted run's name or folder; `True` selects the last with these settings
    :param options: other command options, such as `{"verbose": True}`
    :param keys: run-file keys, flags or [training arguments](training-arguments.md), which
        override `settings`
    :raises HelioError: if the run does not finish
    """
    folder = runs_folder(runs)
    given = translate("train", settings, keys)
    names = given.names | ({"resume": "resume_from_checkpoint"} if given.resume and not resume else {})
    resume = resume or given.resume
    has_settings = bool(settings or given.keys)
    named: Options = {
        "resume": (None if has_settings else "latest") if resume is True else resume,
        "resume_same": resume is True and has_settings,
        "device": device or given.flags.pop("device", None),
        "engine": engine,
        "check_output_dir": given.outputs.get("output_dir"),
    }
    call = call_of(["train"], settings, given.keys, folder, {**given.flags, **named}, options)
    callbacks = Callbacks(given.callbacks, keys.get("args")) if given.callbacks else None
    if callbacks:
        callbacks.call("on_init_end")
        callbacks.call("on_train_begin")
    process = Process(call.arguments, call.settings, on_record=callbacks.take if callbacks else None)
    try:
        process.wait()
    except KeyboardInterrupt as interrupt:
        for summary in process.printed():
            if summary.get("status") == "interrupted":
                interrupt.add_note(resume_hint("train", _folder_of(summary, folder)))
        raise
    summary = process.result(names)
    result = Result(_folder_of(summary, folder), summary)
    if not (callbacks and callbacks.has_stopped and summary["status"] == "interrupted"):
        finished(result, "train")
    if callbacks:
        callbacks.call("on_train_end")
    result._defaults = given.outputs
    if "output_dir" in given.outputs:
        result.save_model()
    if isinstance(given.keys.get("model"), LoadedModel):
        result._update(given.keys["model"])
    return result


def _folder_of(summary: Mapping[str, Any], runs: Path) -> Path:
    """The summary of a run on rented islands has no folder."""
    return Path(summary.get("folder", runs / summary["name"]))
