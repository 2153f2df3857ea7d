"""Logs the CPU time of each test file for `npm test -- --record`. See `scripts/test/cpu-time.ts`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path


def _tree_seconds() -> float:
    """The CPU time of this process and its descendants, running or waited for."""
    # The fields after the command's name. The first is field 3 of proc_pid_stat(5).
    fields: dict[str, list[str]] = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            fields[pid] = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
    tree = [str(os.getpid())]
    for parent in tree:
        tree.extend(pid for pid, own in fields.items() if own[1:2] == [parent])
    return sum(int(ticks) for pid in tree for ticks in fields[pid][11:15]) / os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def charged_to(file: str) -> Iterator[None]:
    log = os.environ.get("TEST_CPU_LOG")
    if log is None:
        yield
        return
    os.environ["TEST_FILE"] = file
    before = _tree_seconds()
    yield
    with open(log, "a") as lines:
        lines.write(f"{file}\t{max(0, _tree_seconds() - before)}\n")
