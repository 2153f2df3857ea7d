"""A fork behaves like a new process. The reference is the real interpreter."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.forks import FORKED_PYTHON, REAL_PYTHON, fork_of, start_server
from tests.hosts import HANG_TIMEOUT_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the fork server needs Linux")

REPORT = """
import atexit, os, sys, threading
atexit.register(print, "at exit")
threading.Timer(0.05, print, ["from a thread"]).start() if "thread" in sys.argv else print(
    __name__, sys.argv, sys.path[:2], os.getcwd(), os.environ["WORD"], "PATH" in os.environ, input()
)
"""
# Python misses a signal that arrives just before a sleep, until that sleep ends.
WAIT = "import time\nprint(flush=True)\nwhile True: time.sleep(0.05)"


def wait_until(condition: Callable[[], bool]) -> None:
    end_s = time.monotonic() + HANG_TIMEOUT_S
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.02)


@pytest.mark.parametrize(
    "arguments",
    [
        ["-c", REPORT, "it's", "$HOME"],
        ["-u", "-m", "report", "-c"],
        ["report.py", "thread"],
        ["-W", "ignore", "report.py"],
        ["-c", "raise SystemExit(7)"],
        ["-c", "raise SystemExit('no')"],
        ["-c", "assert False, 'a failed check'"],
        ["-c", "import os; os.kill(os.getpid(), 9)"],
    ],
)
def test_gives_the_output_and_status_of_python(arguments: list[str], tmp_path: Path) -> None:
    (tmp_path / "report.py").write_text(REPORT)
    options = {"cwd": tmp_path, "env": {"WORD": "太陽", "PYTHONPATH": "/nowhere"}, "input": b"typed\n"}
    real, forked = (
        (done.returncode, done.stdout, done.stderr.splitlines()[-1:])
        for python in (REAL_PYTHON, FORKED_PYTHON)
        for done in [subprocess.run([python, *arguments], capture_output=True, **options)]
    )
    assert forked == real


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL"])
def test_a_signal_ends_the_client_and_its_fork(name: str) -> None:
    with subprocess.Popen([FORKED_PYTHON, "-c", WAIT], stdout=subprocess.PIPE) as client:
        client.stdout.readline()
        fork = fork_of(client.pid)
        client.send_signal(getattr(signal, name))
    assert client.returncode == -getattr(signal, name)
    wait_until(lambda: not os.path.exists(f"/proc/{fork}"))


def test_the_server_ends_with_its_owner() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as owner:
        folder = Path(start_server(owner.pid)).parent
        assert folder.exists()
    wait_until(lambda: not folder.exists())
