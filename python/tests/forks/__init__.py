"""Python processes that start without importing PyTorch again. `server.py` lists what a fork cannot test."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.soak import IS_SOAK

REAL_PYTHON = sys.executable


def start_server(owner_pid: int) -> str:
    """Returns the path of the stand-in for `python`."""
    command = [REAL_PYTHON, "-I", Path(__file__).with_name("server.py"), str(owner_pid)]
    return subprocess.check_output(command, text=True).strip()


# scripts/test/test.mjs names the server of the whole suite. The soak starts every process for real.
FORKED_PYTHON = (
    REAL_PYTHON
    if IS_SOAK or sys.platform != "linux"
    else os.environ.get("TEST_PYTHON") or start_server(os.getpid())
)


def fork_of(pid: int) -> int:
    """The process that runs the Python code of `pid`: its fork, or else itself."""
    try:
        return int(os.readlink(Path(FORKED_PYTHON).with_name("forks") / str(pid)))
    except FileNotFoundError:
        return pid
