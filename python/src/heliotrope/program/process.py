"""One run of the program with `--json`. Its stdout holds the result, and its stderr the log and progress."""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from heliotrope import _platform
from heliotrope.errors import HelioError
from heliotrope.program.command import find_program, program_environment, with_shipped_paths
from heliotrope.program.messages import in_python_terms, with_keywords, with_python_resume
from heliotrope.program.progress import Progress

# On Windows, only a wait with a timeout can be interrupted.
_POLL_S = 0.2
# A process that the program has started may hold its pipes for a while after a kill.
_DRAIN_S = 10
_KEPT_LINES = 5
# These commands write a checkpoint and exit when their stdin closes, which it also does if Python is killed.
_COMMANDS_THAT_SAVE = ("train", "serve")

_running: set[Process] = set()


class CommandError(HelioError):
    """An error that the program has reported, with its exit status."""

    def __init__(self, body: Mapping[str, Any], exit_status: int) -> None:
        super().__init__(body["code"], body["what"], body["remedy"], body.get("subcode"), exit_status)
        self.add_note(f"Error code: {self.code}")


class Process:
    def __init__(
        self,
        arguments: Sequence[str],
        settings: Sequence[Mapping[str, Any]] = (),
        progress: Progress | None = None,
        variables: Mapping[str, str] | None = None,
        on_record: Callable[[Mapping[str, Any]], bool] | None = None,
    ) -> None:
        """:param settings: run-file keys, of which later ones replace earlier ones
        :param variables: additions to the environment
        :param on_record: `wait` calls it for each report of a loss, and stops the program if it returns True
        """
        command = [*find_program("This function"), *arguments, "--json"]
        environment = {**program_environment(arguments[0]), **(variables or {}), "HELIOTROPE_NOTICES": "json"}
        # A Jupyter kernel sets this, and notices cannot carry colors.
        environment.pop("FORCE_COLOR", None)
        self.progress = progress or Progress()
        # The `serving` or `awaits-model` line of `serve`.
        self.hosting: Mapping[str, Any] | None = None
        self._given = arguments, settings
        self._saves = arguments[0] in _COMMANDS_THAT_SAVE
        self._last_lines: deque[str] = deque(maxlen=_KEPT_LINES)
        self._output = ""
        self._on_record = on_record
        self._records: deque[Mapping[str, Any]] = deque()
        self._changed = threading.Event()
        self._ended = threading.Event()
        # Settings may hold secrets, so they stay out of the command line.
        self._scratch = tempfile.TemporaryDirectory(prefix="heliotrope-", ignore_cleanup_errors=True)
        if settings:
            file = Path(self._scratch.name, "settings.json")
            file.write_text(json.dumps(settings), "utf-8")
            command.append(f"--settings={file}")
        if self._saves:
            command.append("--exit-on-stdin-close")
        self._child = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment,
            encoding="utf-8",
            errors="replace",
            **_platform.own_process_group(),
        )
        _running.add(self)
        threading.Thread(target=self._watch, name="heliotrope", daemon=True).start()

    @property
    def is_running(self) -> bool:
        return not self._ended.is_set()

    def wait(self, *, until_hosting: bool = False) -> None:
        """Wait for the exit. An exception, such as KeyboardInterrupt, first stops the program."""
        try:
            while not (self._changed if until_hosting else self._ended).wait(_POLL_S):
                self._pass_records()
            self._pass_records()
        except BaseException:
            self.stop()
            raise

    def _pass_records(self) -> None:
        while self._on_record is not None and self._records:
            self.progress.finish()
            if self._on_record(self._records.popleft()):
                self._close_stdin()

    def stop(self) -> None:
        """Stop the program and wait for it. A KeyboardInterrupt kills it, and its children then exit."""
        try:
            self._close_stdin()
            if not self._saves:
                self._child.terminate()
            while not self._ended.wait(_POLL_S):
                pass
        except BaseException:
            self._child.kill()
            self._child.wait()
            raise

    def printed(self) -> list[Any]:
        """The complete JSON values on stdout."""
        values, rest = [], self._output.lstrip()
        with contextlib.suppress(ValueError):
            while rest:
                value, end = json.JSONDecoder().raw_decode(rest)
                values.append(value)
                rest = rest[end:].lstrip()
        return values

    def result(self, keywords: Mapping[str, str] | None = None) -> Any:
        """The result of a program that has ended.

        :param keywords: the caller's names of run-file keys, for errors
        :raises HelioError: the program's error, or HELIO-5002 if it has printed nothing
        """
        status = self._child.returncode
        values = self.printed()
        if not values:
            how = f"signal {-status}" if status < 0 else f"exit status {status}"
            said = f" Its last output: {' '.join(self._last_lines)}" if self._last_lines else ""
            raise HelioError(
                "HELIO-5002",
                f"The heliotrope program ended without a result ({how}).{said}",
                "If the run has begun, continue it with `resume=`. `heliotrope doctor` checks this machine.",
            )
        if isinstance(values[-1], dict) and values[-1].get("kind") == "error":
            texts = {key: in_python_terms(values[-1][key], *self._given) for key in ("what", "remedy")}
            texts = {key: with_shipped_paths(with_keywords(texts[key], keywords or {})) for key in texts}
            raise CommandError(values[-1] | texts, status)
        return values[-1]

    def _close_stdin(self) -> None:
        assert self._child.stdin is not None
        with contextlib.suppress(OSError):
            self._child.stdin.close()

    def _watch(self) -> None:
        readers = [
            threading.Thread(target=self._read_output, args=(self._child.stdout,), daemon=True),
            threading.Thread(target=self._read_log, args=(self._child.stderr,), daemon=True),
        ]
        try:
            for reader in readers:
                reader.start()
            self._child.wait()
            for reader in readers:
                reader.join(_DRAIN_S)
            self._close_stdin()
            self.progress.finish()
            self._scratch.cleanup()
        finally:
            _running.discard(self)
            self._ended.set()
            self._changed.set()

    def _read_output(self, stream: IO[str]) -> None:
        with stream:
            self._output = stream.read()

    def _read_log(self, stream: IO[str]) -> None:
        with stream:
            for line in stream:
                self._take(line.rstrip("\n"))

    def _take(self, line: str) -> None:
        message = None
        with contextlib.suppress(ValueError):
            message = json.loads(line)
        match message:
            case {"progress": {"fraction": fraction, "text": text} as report}:
                if self._on_record is not None and "record" in report:
                    self._records.append(report)
                self.progress.show(fraction, text)
                return
            case {"hosting": hosting}:
                self.hosting = hosting
                self._changed.set()
                return
            case {"notice": {"sentence": sentence} as notice}:
                line = notice.get("prefix", "") + sentence
        self._last_lines.append(line.strip())
        self.progress.say(with_python_resume(line))


def run(
    arguments: Sequence[str], settings: Sequence[Mapping[str, Any]] = (), progress: Progress | None = None
) -> Any:
    """Run a command to its end, and return its result."""
    process = Process(arguments, settings, progress)
    process.wait()
    return process.result()


@atexit.register
def _stop_all() -> None:
    for process in list(_running):
        process.stop()


def _disown_all() -> None:
    """A forked worker, as of a DataLoader, would otherwise keep the program's stdin open."""
    for process in _running:
        process._close_stdin()
    _running.clear()


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_disown_all)
