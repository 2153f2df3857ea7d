"""A stand-in for `python` whose processes are forks of one interpreter that has imported PyTorch. Linux only.

Usage: server.py OWNER_PID

Prints the path of the stand-in, and serves in the background until the owner has ended. The imports, which
cost each new Python about ten seconds, happen once, at the first use.

The stand-in (`client.py`) gives its fork the arguments, environment, working directory and open files. It
forwards signals, exits as the fork does, and takes the fork with it when killed. In a fork, `sys.executable`
is the stand-in. A fork differs from a new Python in these ways, so tests of them need the real one:

- It is a child of the server. The link `forks/PID` beside the stand-in names the fork of the client PID.
- The modules of `preload` are loaded, and have read the server's environment, not the client's.
- It has the hash seed of all other forks, and skips the interpreter's teardown.
"""

from __future__ import annotations

import atexit
import contextlib
import fcntl
import gc
import importlib
import io
import marshal
import os
import runpy
import select
import shlex
import shutil
import signal
import socket
import sys
import tempfile
import threading
import types
import warnings
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

SOURCE = Path(__file__).parents[2] / "src"
LIBRARIES = (
    "torch._dynamo",
    "torch.distributed.fsdp",
    "torch.distributed.launcher.api",
    "transformers.modeling_utils",
    "transformers.models.auto.modeling_auto",
    "transformers.models.auto.tokenization_auto",
    "peft",
    # It imports Inductor, which takes seconds. PEFT imports it too, for the first adapter.
    "bitsandbytes.functional",
)
OWN_MODULES = ("builtin.run", "engine.generation", "engine.operations", "island.session", "torch.island")
MAX_FILES = 200
OWNER_POLL_S = 1


@dataclass(frozen=True)
class Request:
    client_pid: int
    arguments: list[str]
    environment: dict[str, str]
    cwd: str
    # The client's descriptors, and the server's copies of them.
    files: dict[int, int]


@dataclass(frozen=True)
class Fork:
    pid: int
    link: Path
    environment: dict[str, str]


def preload() -> None:
    # More threads would only contend. The check through NVML leaves CUDA uninitialized, as a fork needs it.
    os.environ.update(OMP_NUM_THREADS="1", OMP_WAIT_POLICY="PASSIVE", PYTORCH_NVML_BASED_CUDA_CHECK="1")
    sys.path.insert(0, str(SOURCE))
    from heliotrope import HelioError, _toolchain
    from heliotrope.builtin.models.libraries import load_library

    sys.path.remove(str(SOURCE))
    _toolchain.avoid_unusable_triton()
    gc.disable()
    for name in (*LIBRARIES, *(f"heliotrope.{name}" for name in OWN_MODULES)):
        # A fork that needs the module reports the error.
        with contextlib.suppress(HelioError):
            load_library(name, "the tests")
    gc.freeze()
    gc.enable()


def receive(client: socket.socket) -> Request:
    """:raises EOFError: if the client has ended before its request was complete"""
    length, copies, _, _ = socket.recv_fds(client, 4, MAX_FILES)
    *fields, numbers = marshal.loads(client.recv(int.from_bytes(length, "little"), socket.MSG_WAITALL))
    return Request(*fields, files=dict(zip(numbers, copies, strict=True)))


def serve(listener: socket.socket, folder: Path, owner_pid: int) -> Request:
    """Returns only in a fork."""
    forks: dict[socket.socket, Fork] = {}
    woken, wake = socket.socketpair()
    wake.setblocking(False)
    is_loaded = False
    while Path(f"/proc/{owner_pid}").exists():
        for ready in select.select([listener, woken, *forks], [], [], OWNER_POLL_S)[0]:
            if ready is woken:
                woken.recv(4096)
            elif ready is listener:
                if not is_loaded:
                    preload()
                    signal.signal(signal.SIGCHLD, lambda *_: None)
                    signal.set_wakeup_fd(wake.fileno())
                    is_loaded = True
                client = listener.accept()[0]
                try:
                    request = receive(client)
                except EOFError, OSError:
                    client.close()
                    continue
                link = folder / "forks" / str(request.client_pid)
                pid = os.fork()
                if pid == 0:
                    link.unlink(missing_ok=True)
                    link.symlink_to(str(os.getpid()))
                    signal.set_wakeup_fd(-1)
                    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                    for each in (listener, woken, wake, client, *forks):
                        each.close()
                    return request
                for copy in request.files.values():
                    os.close(copy)
                forks[client] = Fork(pid, link, request.environment)
            else:
                os.kill(forks[ready].pid, signal_from(ready))
        report_ended(forks)
    for fork in forks.values():
        os.kill(fork.pid, signal.SIGKILL)
    shutil.rmtree(folder, ignore_errors=True)
    os._exit(0)


def signal_from(client: socket.socket) -> int:
    """The signal that the client forwards, or SIGKILL if it has ended."""
    with contextlib.suppress(OSError, IndexError):
        return client.recv(1)[0]
    return signal.SIGKILL


def log_cpu_time(environment: dict[str, str], seconds: float) -> None:
    """Charges a fork to the test file that asked for it. See `scripts/test/cpu-time.ts`."""
    with contextlib.suppress(KeyError, OSError), open(environment["TEST_CPU_LOG"], "a") as log:
        log.write(f"{environment['TEST_FILE']}\t{seconds}\n")


def report_ended(forks: dict[socket.socket, Fork]) -> None:
    for client, fork in list(forks.items()):
        ended, status, usage = os.wait4(fork.pid, os.WNOHANG)
        if ended:
            del forks[client]
            fork.link.unlink(missing_ok=True)
            log_cpu_time(fork.environment, usage.ru_utime + usage.ru_stime)
            with client, contextlib.suppress(OSError):
                client.sendall(str(os.waitstatus_to_exitcode(status)).encode())


def adopt(request: Request, program: Path) -> None:
    """Give this fork the state that a new process would have inherited from the client."""
    os.setpgid(0, 0)
    # Move the copies out of the way first: one may have the number that another needs.
    above = max(request.files) + 1
    moved = {number: fcntl.fcntl(copy, fcntl.F_DUPFD, above) for number, copy in request.files.items()}
    for copy in request.files.values():
        os.close(copy)
    for number, copy in moved.items():
        os.dup2(copy, number)
        os.close(copy)
    sys.stdin = sys.__stdin__ = io.TextIOWrapper(io.BufferedReader(io.FileIO(0, closefd=False)), "utf-8")
    sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__ = [
        io.TextIOWrapper(io.FileIO(number, "w", closefd=False), "utf-8", write_through=True)
        for number in (1, 2)
    ]
    os.chdir(request.cwd)
    os.environ.clear()
    os.environ.update(request.environment)
    # `load_library` has hidden the `kernels` package, which `from_pretrained` otherwise insists on.
    os.environ["USE_HUB_KERNELS"] = "NO"
    tempfile.tempdir = None
    sys.executable = str(program)
    sys.path[:0] = [os.path.abspath(each) for each in os.environ.get("PYTHONPATH", "").split(":") if each]
    importlib.invalidate_caches()
    if os.environ.get("PYTHONFAULTHANDLER"):
        importlib.import_module("faulthandler").enable()
    if "multiprocessing.spawn" in sys.modules:
        sys.modules["multiprocessing.spawn"].set_executable(sys.executable)
    if "torch" in sys.modules:
        sys.modules["torch"].default_generator.seed()
    if "numpy.random" in sys.modules:
        sys.modules["numpy.random"].seed()


def interpret(arguments: list[str]) -> None:
    """Run the command line of `python`."""
    is_safe_path = bool(os.environ.get("PYTHONSAFEPATH"))
    while arguments[0].startswith("-") and arguments[0] not in ("-c", "-m"):
        match arguments:
            case ["-W", "ignore", *arguments]:
                warnings.simplefilter("ignore")
            case ["-P", *arguments]:
                is_safe_path = True
            case ["-u" | "-B", *arguments]:
                pass
            case _:
                sys.exit(f"{__file__} does not support the option {arguments[0]}")
    first, *rest = arguments
    if not is_safe_path:
        sys.path.insert(0, {"-c": "", "-m": os.getcwd()}.get(first, str(Path(first).resolve().parent)))
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    if first == "-m":
        sys.argv = [first, *rest[1:]]
        runpy._run_module_as_main(rest[0])
    elif first == "-c":
        sys.argv = [first, *rest[1:]]
        exec(compile(rest[0], "<string>", "exec", dont_inherit=True), vars(main))
    else:
        sys.argv, main.__file__ = arguments, os.path.abspath(first)
        exec(compile(Path(first).read_bytes(), main.__file__, "exec", dont_inherit=True), vars(main))


def run_to_exit(arguments: list[str]) -> NoReturn:
    status, is_interrupted = 0, False
    try:
        interpret(arguments)
    except SystemExit as stop:
        if isinstance(stop.code, int | None):
            status = stop.code or 0
        else:
            print(stop.code, file=sys.stderr)
            status = 1
    except BaseException as error:
        sys.excepthook(type(error), error, error.__traceback__)
        status, is_interrupted = 1, isinstance(error, KeyboardInterrupt)
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    if is_interrupted:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
    os._exit(status)


def main() -> None:
    os.closerange(3, 1024)
    # A socket's path has at most 107 bytes, which TMPDIR could exceed.
    folder = Path(tempfile.mkdtemp(prefix="heliotrope-forks-", dir="/tmp"))
    (folder / "forks").mkdir()
    address, program = str(folder / "socket"), folder / "python3"
    client = shlex.join([sys.executable, "-I", "-S", str(Path(__file__).with_name("client.py")), address])
    program.write_text(f'#!/bin/sh\nexec {client} "$@"\n')
    program.chmod(0o755)
    listener = socket.create_server(address, family=socket.AF_UNIX)
    if os.fork() != 0:
        print(program)
        return
    os.setsid()
    os.chdir("/")
    with open(os.devnull, "r+b") as nothing, open(folder / "log", "wb") as log:
        for number, file in enumerate((nothing, log, log)):
            os.dup2(file.fileno(), number)
    request = serve(listener, folder, int(sys.argv[1]))
    adopt(request, program)
    run_to_exit(request.arguments)


if __name__ == "__main__":
    main()
