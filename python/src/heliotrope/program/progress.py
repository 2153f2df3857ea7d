"""Shows the program's log and a progress bar, in a notebook, a terminal or a file."""

from __future__ import annotations

import contextlib
import html
import os
import shutil
import sys
from typing import Any

_BAR_COLUMNS = 20
_ERASE_LINE = "\r\x1b[K"


class Progress:
    """In a notebook, create it in the thread of the cell that should show the bar."""

    def __init__(self) -> None:
        # Off while the caller's own code runs, whose output would land on the bar's line.
        self.draws_in_terminal = True
        self._display = _notebook_display()
        self._bar = ""

    def say(self, line: str) -> None:
        self._write(f"{_ERASE_LINE if self._bar else ''}{line}\n{self._bar}")

    def show(self, fraction: float | None, text: str) -> None:
        """:param fraction: the completed share of the run, or None if its length is unknown"""
        if self._display is not None:
            value = "" if fraction is None else f' value="{fraction:.4f}"'
            markup = f"<progress{value}></progress> {html.escape(text)}"
            self._display.update({"text/html": markup, "text/plain": text}, raw=True)
        elif self.draws_in_terminal and _is_terminal():
            filled = round((fraction or 0) * _BAR_COLUMNS)
            line = text if fraction is None else f"{'█' * filled}{'░' * (_BAR_COLUMNS - filled)}  {text}"
            self._bar = line[: shutil.get_terminal_size().columns - 1]
            self._write(_ERASE_LINE + self._bar)

    def finish(self) -> None:
        if self._bar:
            self._bar = ""
            self._write(_ERASE_LINE)

    def _write(self, text: str) -> None:
        # A notebook shows stderr like an error.
        stream = sys.stderr if self._display is None else sys.stdout
        # The program would block if its output were not read because this stream is closed or absent.
        with contextlib.suppress(OSError, ValueError, AttributeError):
            stream.write(text)
            stream.flush()


class Silence(Progress):
    """For a command that the caller has not asked for."""

    def __init__(self) -> None:
        self.draws_in_terminal, self._display, self._bar = False, None, ""

    def say(self, line: str) -> None:
        pass


def _is_terminal() -> bool:
    is_plain = os.environ.get("NO_COLOR") or os.environ.get("CI") or os.environ.get("TERM") == "dumb"
    return not is_plain and sys.stderr is not None and not sys.stderr.closed and sys.stderr.isatty()


def _notebook_display() -> Any:
    """An output of the running cell that can be updated, or None outside a notebook."""
    ipython = sys.modules.get("IPython")
    if ipython is None or not hasattr(ipython.get_ipython(), "kernel"):
        return None
    return sys.modules["IPython.display"].display(display_id=True)
