"""The system calls that differ between Linux, macOS and Windows.

`mypy --platform win32` checks the Windows branches, and `test/real/windows-python.test.ts` runs them.
"""

from __future__ import annotations

import contextlib
import ctypes
import io
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

if sys.platform == "win32":
    import _winapi
    import msvcrt
    import shlex
else:
    import resource

IS_WINDOWS = sys.platform == "win32"

# Virus scanners and indexers open new files for a moment, during which Windows cannot rename or delete them.
_BUSY_FILE_WAITS_S = (0.01, 0.05, 0.2, 0.5, 1.0, 2.0)
_STDIN_POLL_S = 0.2


# Files.


def default_state_folder() -> Path:
    """The folder that `stateFolder` chooses in Node."""
    if IS_WINDOWS:
        return Path(os.environ.get("LOCALAPPDATA") or Path.home()) / "heliotrope"
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "heliotrope"


def replace_file(source: Path, target: Path) -> None:
    """Rename atomically, replacing `target`."""
    _while_busy(lambda: os.replace(source, target))


def delete_file(file: Path) -> None:
    """Delete a file if it exists."""
    _while_busy(lambda: file.unlink(missing_ok=True))


def _while_busy(operation: Callable[[], None]) -> None:
    for wait_s in _BUSY_FILE_WAITS_S if IS_WINDOWS else ():
        with contextlib.suppress(PermissionError):
            return operation()
        time.sleep(wait_s)
    operation()


# Processes and signals.


def own_process_group() -> dict[str, Any]:
    """`Popen` arguments for a child that does not receive the terminal's Ctrl-C."""
    if sys.platform == "win32":
        return {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
    else:
        return {"process_group": 0}


def find_command(command: str) -> list[str] | None:
    """Split a command line and resolve its program (on Windows, perhaps a `.cmd` file). None if missing."""
    if sys.platform == "win32":
        words = [word.strip('"') for word in shlex.split(command, posix=False)]
    else:
        words = command.split()
    program = shutil.which(words[0]) if words else None
    return None if program is None else [program, *words[1:]]


def handle_stop_signals(handler: Any) -> None:
    """Set the handler of the signals besides Ctrl-C that ask a process to stop: SIGTERM and Ctrl-Break."""
    signal.signal(signal.SIGTERM, handler)
    if sys.platform == "win32":
        signal.signal(signal.SIGBREAK, handler)


def interrupt_main_thread() -> None:
    """Act like Ctrl-C, from any thread."""
    if IS_WINDOWS:
        # os.kill would terminate the process at once.
        signal.raise_signal(signal.SIGINT)
    else:
        os.kill(os.getpid(), signal.SIGINT)


def wait_for_end_of_stdin() -> None:
    """Discard standard input until it is closed."""
    while True:
        if sys.platform == "win32":
            # A blocked read of standard input also blocks the loading of DLLs, such as NumPy's, so poll.
            with contextlib.suppress(OSError):
                while _winapi.PeekNamedPipe(msvcrt.get_osfhandle(0))[0] == 0:
                    time.sleep(_STDIN_POLL_S)
        if not os.read(0, 4096):
            return


def use_utf8_output() -> None:
    """On Windows, output to a pipe or file otherwise uses the legacy code page."""
    for stream in (sys.stdout, sys.stderr) if IS_WINDOWS else ():
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")


# Memory use.


@dataclass(frozen=True)
class HostMemory:
    # Physical memory and swap, or the container's limit. More can never be allocated.
    limit_bytes: int
    # Memory that can be allocated without swapping.
    available_bytes: int


def host_memory() -> HostMemory:
    if sys.platform == "win32":
        # MEMORYSTATUSEX: its size and the load, then total and free physical memory, then the commit limit.
        status = (ctypes.c_uint64 * 8)(64)
        if not ctypes.windll.kernel32.GlobalMemoryStatusEx(status):
            raise ctypes.WinError()
        # The page file grows to three times the physical memory by default.
        return HostMemory(max(status[3], 4 * status[1]), status[2])
    else:
        with contextlib.suppress(OSError, KeyError):
            return linux_memory(Path("/"))
        # macOS compresses and swaps on demand.
        physical_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        with contextlib.suppress(OSError, subprocess.SubprocessError, KeyError):
            report = subprocess.check_output(["/usr/bin/vm_stat"], text=True, timeout=10)
            return HostMemory(4 * physical_bytes, mac_available_bytes(report))
        return HostMemory(4 * physical_bytes, max(0, physical_bytes // 2 - peak_memory_bytes()))


def mac_available_bytes(vm_stat: str) -> int:
    """Read the output of vm_stat(1). Like psutil, count the pages that are free or not in active use."""
    numbers = dict(re.findall(r"(page size of|Pages \w+):? +(\d+)", vm_stat))
    pages = sum(int(numbers[f"Pages {kind}"]) for kind in ("free", "speculative", "inactive"))
    return pages * int(numbers["page size of"])


# For cgroup versions 2 and 1: the line of /proc/self/cgroup, the mount point, the files with the hard limit
# and the usage, and the prefix of the keys in memory.stat that include descendants.
_CGROUPS = (
    (r"^0::/(.*)", "sys/fs/cgroup", "memory.max", "memory.current", ""),
    (
        r"^\d+:memory:/(.*)",
        "sys/fs/cgroup/memory",
        "memory.limit_in_bytes",
        "memory.usage_in_bytes",
        "total_",
    ),
)


def linux_memory(root: Path) -> HostMemory:
    """Read proc_meminfo(5) and the limits of this process's cgroup and its ancestors."""
    sizes = {name: 1024 * kib for name, kib in _numbers_in(root / "proc/meminfo").items()}
    limit_bytes, available_bytes = sizes["MemTotal"], sizes["MemAvailable"]
    lines = ""
    with contextlib.suppress(OSError):
        lines = (root / "proc/self/cgroup").read_text("utf-8")
    for pattern, mount, hard, usage, prefix in _CGROUPS:
        groups = [each for own in map(Path, re.findall(pattern, lines, re.M)) for each in (own, *own.parents)]
        # Above memory.high, allocations succeed, but the kernel throttles the process.
        for group, name in itertools.product((root / mount / each for each in groups), (hard, "memory.high")):
            # ValueError: the limit is "max".
            with contextlib.suppress(OSError, ValueError):
                max_bytes = int((group / name).read_bytes())
                stat = _numbers_in(group / "memory.stat")
                # The page cache is reclaimed on demand.
                cached_bytes = stat.get(f"{prefix}active_file", 0) + stat.get(f"{prefix}inactive_file", 0)
                used_bytes = int((group / usage).read_bytes()) - cached_bytes
                limit_bytes = min(limit_bytes, max_bytes) if name == hard else limit_bytes
                available_bytes = min(available_bytes, max(0, max_bytes - used_bytes))
    return HostMemory(limit_bytes + sizes["SwapTotal"], available_bytes)


def _numbers_in(file: Path) -> dict[str, int]:
    lines = (line.split() for line in file.read_text("utf-8").splitlines())
    return {words[0].rstrip(":"): int(words[1]) for words in lines}


def return_freed_memory() -> None:
    """Return the heap's free pages, and map each later allocation of 1 MB or more, at a cost in speed.

    glibc otherwise serves up to 32 MB from its heap, where tensors of mixed lifetimes leave large holes.
    """
    if sys.platform == "linux":
        # musl has no mallopt. -3 is M_MMAP_THRESHOLD.
        with contextlib.suppress(AttributeError):
            ctypes.CDLL(None).mallopt(-3, 2**20)
    trim_heap()


def trim_heap() -> None:
    """Return the free pages of glibc's heaps to the system."""
    if sys.platform == "linux":
        with contextlib.suppress(AttributeError):
            ctypes.CDLL(None).malloc_trim(0)


def peak_memory_bytes() -> int:
    """This process's largest resident set so far."""
    if sys.platform == "win32":
        # PROCESS_MEMORY_COUNTERS: its size and the page faults, then the peak working set.
        counters = (ctypes.c_uint64 * 9)(72)
        own = ctypes.c_void_p(_winapi.GetCurrentProcess())
        ctypes.windll.kernel32.K32GetProcessMemoryInfo(own, counters, ctypes.sizeof(counters))
        return int(counters[1])
    else:
        # On Linux, `ru_maxrss` starts from the parent's peak, because it survives `exec`.
        with contextlib.suppress(OSError), open("/proc/self/status", "rb") as status:
            return next((1024 * int(line.split()[1]) for line in status if line.startswith(b"VmHWM:")), 0)
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return int(peak if sys.platform == "darwin" else 1024 * peak)
