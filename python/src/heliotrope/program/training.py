"""`heliotrope.train`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from heliotrope.program.arguments import Options, PathName, Settings, call_of, runs_folder
from heliotrope.program.process import Process
from heliotrope.program.result import Result, finished, resume_hint


def train(
    settings: Settings | None = None,
    *,
    resume: PathName | None = None,
    runs: PathName | None = None,
    device: str | None = None,
    engine: str | None = None,
    options: Options | None = None,
    **keys: Any,
) -> Result:
    """Run `heliotrope train`. An interrupt stops it with a checkpoint.

    :param settings: a run file's keys, or its path
    :param resume: an interrupted run's name or folder
    :param options: the command's other options, such as `{"verbose": True}`
    :param keys: run-file keys, which override `settings`
    :raises HelioError: if the run does not finish
    """
    folder = runs_folder(runs)
    named = {"resume": resume, "device": device, "engine": engine}
    call = call_of(["train"], settings, keys, folder, named, options)
    process = Process(call.arguments, call.settings)
    try:
        process.wait()
    except KeyboardInterrupt as interrupt:
        for summary in process.printed():
            if summary.get("status") == "interrupted":
                interrupt.add_note(resume_hint("train", _folder_of(summary, folder)))
        raise
    summary = process.result()
    return finished(Result(_folder_of(summary, folder), summary), "train")


def _folder_of(summary: Mapping[str, Any], runs: Path) -> Path:
    """The summary of a run on rented islands has no folder."""
    return Path(summary.get("folder", runs / summary["name"]))
