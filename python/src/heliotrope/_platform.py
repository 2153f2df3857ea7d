"""The system calls that differ between Linux, macOS and Windows.

`mypy --platform win32` checks the Windows branches, and `test/real/windows-python.test.ts` runs them.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import io
import itertools
import mmap
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from multiprocessing import reduction
from pathlib import Path
from typing import IO, Any

if sys.platform == "win32":
    import _winapi
    import msvcrt
    import shlex
    from multiprocessing.connection import PipeConnection

    Pipe = PipeConnection
else:
    import fcntl
    import resource
    from multiprocessing.connection import Connection

    Pipe = Connection

IS_WINDOWS = sys.platform == "win32"

# Shared memory: the descriptor of an anonymous file, or on Windows the name of a file mapping. Either is
# freed when the last process that maps it ends.
SharedMemory = int | str

# Virus scanners and indexers open new files for a moment, during which Windows cannot rename or delete them.
_BUSY_FILE_WAITS_S = (0.01, 0.05, 0.2, 0.5, 1.0, 2.0)
_STDIN_POLL_S = 0.2


# Files.


def default_state_folder() -> Path:
    """The folder that `stateFolder` chooses for a full island."""
    if IS_WINDOWS:
        return Path(os.environ.get("LOCALAPPDATA") or Path.home()) / "heliotrope"
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "heliotrope"


def try_lock(file: IO[Any]) -> bool:
    """Lock an open file until it is closed or the process ends. Returns False if another holds the lock."""
    try:
        if sys.platform == "win32":
            msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
        else:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


def replace_file(source: Path, target: Path) -> None:
    """Rename atomically, replacing `target`."""
    _while_busy(lambda: os.replace(source, target))


def publish_file(source: Path, target: Path) -> None:
    """Make `source` appear as `target` atomically. Raises FileExistsError instead of replacing a file."""
    _while_busy(lambda: (os.rename if IS_WINDOWS else os.link)(source, target))


def delete_file(file: Path) -> None:
    """Delete a file if it exists."""
    _while_busy(lambda: file.unlink(missing_ok=True))


def _while_busy(operation: Callable[[], None]) -> None:
    for wait_s in _BUSY_FILE_WAITS_S if IS_WINDOWS else ():
        with contextlib.suppress(PermissionError):
            return operation()
        time.sleep(wait_s)
    operation()


def error_text(error: OSError) -> str:
    """The system's description of an error, without addresses or paths."""
    if sys.platform == "win32":
        # Socket errors are Winsock codes, which the C library does not know.
        code = error.winerror or error.errno or 0
        if error.winerror or code >= 10_000:
            return ctypes.FormatError(code).strip().rstrip(".")
    return os.strerror(error.errno or 0)


# Shared memory.


def new_shared_memory(size_bytes: int) -> SharedMemory:
    """Zeroed memory that does not count against a container's small /dev/shm."""
    if IS_WINDOWS:
        # The first `map_shared_memory` creates the mapping.
        return f"Local\\heliotrope-{secrets.token_hex(16)}"
    if hasattr(os, "memfd_create"):
        descriptor: int = os.memfd_create("heliotrope")
    else:
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.truncate(descriptor, size_bytes)
    return descriptor


def map_shared_memory(memory: SharedMemory, size_bytes: int) -> mmap.mmap:
    if sys.platform == "win32":
        return mmap.mmap(-1, size_bytes, tagname=str(memory))
    else:
        return mmap.mmap(int(memory), size_bytes)


def close_shared_memory(memory: SharedMemory) -> None:
    """Existing mappings stay valid."""
    if isinstance(memory, int):
        os.close(memory)


def send_shared_memory(pipe: Pipe, memory: SharedMemory, peer_pid: int) -> None:
    """The sender must keep its mapping until the peer has mapped the memory."""
    if isinstance(memory, int):
        reduction.send_handle(pipe, memory, peer_pid)
    else:
        pipe.send(memory)


def receive_shared_memory(pipe: Pipe) -> SharedMemory:
    return str(pipe.recv()) if IS_WINDOWS else int(reduction.recv_handle(pipe))


# Processes and signals.


def own_process_group() -> dict[str, Any]:
    """`Popen` arguments for a child that does not receive the terminal's Ctrl-C."""
    if sys.platform == "win32":
        return {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
    else:
        return {"process_group": 0}


def start_child(
    command: Sequence[str], pipe: Pipe, memory: SharedMemory, environment: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    """Start a process that calls `inherited` with its last two arguments."""
    handle = pipe.fileno()
    if sys.platform == "win32":
        os.set_handle_inheritable(handle, True)
        passed: dict[str, Any] = {
            "startupinfo": subprocess.STARTUPINFO(lpAttributeList={"handle_list": [handle]})
        }
    else:
        passed: dict[str, Any] = {"pass_fds": (handle, memory)}
    return subprocess.Popen(
        [*command, str(handle), str(memory)],
        stdin=subprocess.DEVNULL,
        env=environment,
        **passed,
        **own_process_group(),
    )


def inherited(pipe: str, memory: str) -> tuple[Pipe, SharedMemory]:
    """The pipe and the shared memory that `start_child` passed."""
    return Pipe(int(pipe)), memory if IS_WINDOWS else int(memory)


def watch_pipe(pipe: Pipe, received: Callable[[Any], None], closed: Callable[[], None]) -> Callable[[], None]:
    """Deliver a pipe's messages, then its end, on the event loop. Returns a function that stops this."""
    loop = asyncio.get_running_loop()
    if not IS_WINDOWS:
        descriptor = pipe.fileno()

        def stop() -> None:
            loop.remove_reader(descriptor)

        def read() -> None:
            try:
                message = pipe.recv()
            except EOFError, OSError:
                stop()
                closed()
            else:
                received(message)

        loop.add_reader(descriptor, read)
        return stop

    # Windows' event loop cannot wait for a pipe to become readable.
    stopped = threading.Event()

    def forward() -> None:
        # RuntimeError: the event loop has closed.
        with contextlib.suppress(RuntimeError):
            with contextlib.suppress(EOFError, OSError):
                while not stopped.is_set():
                    loop.call_soon_threadsafe(received, pipe.recv())
            if not stopped.is_set():
                loop.call_soon_threadsafe(closed)

    threading.Thread(target=forward, name="pipe", daemon=True).start()
    return stopped.set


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
