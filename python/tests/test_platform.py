"""The platform layer, without PyTorch. `test/real/windows-python.test.ts` also runs this file under Wine."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from heliotrope import _platform, cli
from heliotrope.errors import explain_import_error

ENVIRONMENT = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}


def test_a_closed_stdin_interrupts_instead_of_killing() -> None:
    script = """
import time
from heliotrope.cli import _stop_with_parent
_stop_with_parent()
import numpy
try:
    print("waiting", flush=True)
    # CPython notices a signal that arrives just before a sleep only after that sleep.
    for _ in range(2400):
        time.sleep(0.05)
except KeyboardInterrupt:
    print("interrupted")
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", script], env=ENVIRONMENT, text=True, **pipes) as child:
        assert child.stdout.readline() == "waiting\n"
        assert child.communicate(timeout=60)[0] == "interrupted\n"
    assert child.returncode == 0


def test_replaces_a_file_that_is_open_for_a_moment(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    old.write_bytes(b"old")
    new.write_bytes(b"new")
    closing = threading.Timer(0.1, old.open("rb").close)
    closing.start()
    _platform.replace_file(new, old)
    closing.join()
    assert old.read_bytes() == b"new"


def test_finds_a_command_as_npm_installs_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / ("helio.cmd" if _platform.IS_WINDOWS else "helio")
    file.write_text("@echo %1\n" if _platform.IS_WINDOWS else "#!/bin/sh\necho $1\n")
    file.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    assert subprocess.check_output(_platform.find_command("helio rules"), text=True) == "rules\n"
    assert _platform.find_command("helio-missing rules") is None


def test_measures_memory() -> None:
    held = b"x" * 100_000_000
    memory = _platform.host_memory()
    assert len(held) < _platform.peak_memory_bytes() < memory.limit_bytes
    assert 0 < memory.available_bytes < memory.limit_bytes


def test_the_limit_of_an_enclosing_cgroup_counts(tmp_path: Path) -> None:
    """File formats: proc_meminfo(5) and the kernel's admin-guide/cgroup-v2."""
    files = {
        "proc/meminfo": "MemTotal:  16000000 kB\nMemAvailable:  9000000 kB\nSwapTotal:  0 kB\n",
        "proc/self/cgroup": "0::/user.slice/island.service\n",
        "sys/fs/cgroup/user.slice/island.service/memory.max": "max\n",
        "sys/fs/cgroup/user.slice/memory.max": "4000000000\n",
        "sys/fs/cgroup/user.slice/memory.current": "3000000000\n",
        "sys/fs/cgroup/user.slice/memory.stat": "active_file 500000000\ninactive_file 1500000000\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert _platform.linux_memory(tmp_path) == _platform.HostMemory(4_000_000_000, 3_000_000_000)
    # systemd's MemoryHigh, which the island's unit sets.
    (tmp_path / "sys/fs/cgroup/user.slice/memory.high").write_text("3500000000\n")
    assert _platform.linux_memory(tmp_path) == _platform.HostMemory(4_000_000_000, 2_500_000_000)


def test_the_limit_of_a_version_1_cgroup_counts(tmp_path: Path) -> None:
    """File formats: the kernel's admin-guide/cgroup-v1/memory."""
    files = {
        "proc/meminfo": "MemTotal:  16000000 kB\nMemAvailable:  9000000 kB\nSwapTotal:  0 kB\n",
        "proc/self/cgroup": "5:devices:/\n4:memory:/island\n0::/\n",
        "sys/fs/cgroup/memory/island/memory.limit_in_bytes": "4000000000\n",
        "sys/fs/cgroup/memory/island/memory.usage_in_bytes": "3000000000\n",
        "sys/fs/cgroup/memory/island/memory.stat": "inactive_file 1\ntotal_inactive_file 2000000000\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert _platform.linux_memory(tmp_path) == _platform.HostMemory(4_000_000_000, 3_000_000_000)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_reads_an_invitation_file_from_any_shell(encoding: str, tmp_path: Path) -> None:
    file = tmp_path / "link.txt"
    file.write_bytes("https://host.example/#invitation\r\n".encode(encoding))
    arguments = cli._parser().parse_args(["join", "--invitation-file", str(file)])
    assert cli._link(arguments) == "https://host.example/#invitation"


def test_only_a_missing_package_is_called_missing() -> None:
    assert explain_import_error(ModuleNotFoundError(name="numpy")).remedy == "Install it: pip install numpy"
    for error in (
        ModuleNotFoundError("No module named 'fcntl'", name="fcntl"),
        OSError("Error loading c10.dll"),
    ):
        explained = str(explain_import_error(error))
        assert str(error) in explained
        assert "install" not in explained


def test_reads_a_macs_available_memory() -> None:
    report = """Mach Virtual Memory Statistics: (page size of 16384 bytes)
Pages free:                                4000.
Pages active:                            300000.
Pages inactive:                          200000.
Pages speculative:                         1000.
Pages wired down:                        150000.
Pages occupied by compressor:            350000.
"""
    assert _platform.mac_available_bytes(report) == 205_000 * 16_384
