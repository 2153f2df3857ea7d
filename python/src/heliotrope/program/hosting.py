"""`heliotrope.serve`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Self

from heliotrope.errors import HelioError
from heliotrope.program.arguments import Call, Options, PathName, Settings, call_of, runs_folder
from heliotrope.program.keywords import translate
from heliotrope.program.process import Process
from heliotrope.program.progress import Progress
from heliotrope.program.result import Result, finished, resume_hint


class Host:
    """A hosted run, stopped with a checkpoint when its `with` block or Python ends."""

    def __init__(self, process: Process) -> None:
        assert process.hosting is not None
        self._process = process
        self._invitation: str = process.hosting["invitation"]
        self._run = Result(Path(process.hosting["folder"]), {})

    @property
    def invitation(self) -> str:
        """The islands' join link."""
        return self._invitation

    def wait(self) -> Result:
        """Wait for the end. An interrupt stops the run."""
        self._process.progress.draws_in_terminal = True
        try:
            self._process.wait()
        except KeyboardInterrupt as interrupt:
            interrupt.add_note(resume_hint("serve", self._run))
            raise
        summary = self._process.result()
        return finished(Result(self._run.folder, summary), "serve")

    def stop(self) -> None:
        """Stop with a checkpoint."""
        self._process.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"Host({self._run!r}, {'running' if self._process.is_running else 'ended'})"


# A notebook's cell that is run again must find its host, which holds the port and the run's folder.
_hosts: list[tuple[object, Host]] = []


def serve(
    settings: Settings | None = None,
    *,
    resume: PathName | bool | None = None,
    runs: PathName | None = None,
    host: str | None = None,
    port: int | None = None,
    options: Options | None = None,
    **keys: Any,
) -> Host:
    """Start `heliotrope serve` in the background, with arguments as for `train`.

    Repeating the call returns the running host.
    """
    given = translate("serve", settings, keys)
    resume = resume or given.resume
    if (resume is None) == (not settings and not given.keys):
        raise HelioError(
            "HELIO-1006",
            "serve takes either settings or resume.",
            "For a host of many runs, run the command `heliotrope serve`.",
        )
    named = {**given.flags, "resume": "latest" if resume is True else resume, "host": host, "port": port}
    call = call_of(["serve"], settings, given.keys, runs_folder(runs), named, options)
    identity = (call, os.getcwd(), _text_of(settings))
    _hosts[:] = [(other, each) for other, each in _hosts if each._process.is_running]
    for other, each in _hosts:
        if other == identity:
            return each
    _hosts.append((identity, _start(call)))
    return _hosts[-1][1]


def _text_of(settings: Settings | None) -> bytes | None:
    file = os.path.expanduser(settings) if isinstance(settings, str | os.PathLike) else ""
    return Path(file).read_bytes() if os.path.isfile(file) else None


def _start(call: Call) -> Host:
    progress = Progress()
    progress.draws_in_terminal = False
    process = Process(call.arguments, call.settings, progress)
    process.wait(until_hosting=True)
    if process.hosting is not None:
        return Host(process)
    try:
        process.result()
    except HelioError as error:
        if _hosts and error.code in ("HELIO-1005", "HELIO-4001"):
            error.add_note(f"An earlier call still hosts a run. Call stop() on {_hosts[-1][1]!r}.")
        raise
    raise HelioError("HELIO-1005", "The run has ended, so it was not hosted.", "Start a new run.")
