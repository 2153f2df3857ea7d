"""The training process's side of the pipe: starts the exchange process and runs its calls between steps."""

from __future__ import annotations

import contextlib
import math
import os
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from multiprocessing import Pipe
from typing import Any

from heliotrope import _platform
from heliotrope.errors import HelioError
from heliotrope.island.calls import (
    Call,
    CallResult,
    Command,
    Copied,
    Finished,
    Go,
    Leave,
    Options,
    OwnerCall,
    Poll,
    Reply,
    ShareArray,
    Shared,
    Trainer,
    Work,
)
from heliotrope.island.shared_memory import Floats, SharedCounters, new_file, receive_floats

# Timeout for a graceful exit, in which uploads in flight finish or are abandoned.
_EXIT_TIMEOUT_S = 5.0
# Maximum single wait for a command. Between waits, `waiting` signals that this process is alive.
_POLL_TIMEOUT_S = 5.0
# On Windows, Ctrl-C does not interrupt a wait for a queue.
_MAX_WAIT_S = 0.25


class ExchangeProcess:
    """Runs the exchange process for a trainer. The trainer is called only between two steps."""

    def __init__(
        self,
        options: Options,
        trainer: Trainer,
        waiting: Callable[[], None] = lambda: None,
        forward: Callable[[OwnerCall], None] | None = None,
    ) -> None:
        """`waiting` is called periodically while the trainer is idle.

        `forward` gets the calls for other ranks, on another thread. It must not block.
        """
        self._trainer = trainer
        self._waiting = waiting
        self._forward = forward
        # None: the pipe is closed.
        self._commands: queue.SimpleQueue[Command | None] = queue.SimpleQueue()
        self._arrays: dict[int, Floats] = {}
        self._steps_left = 0
        self._is_asking = False
        self._compute_s = 0.0
        self._trained_since_s = 0.0
        self.place = 0
        # How the run ended for this island; None while it is running.
        self.ending: str | None = None
        memory = new_file(SharedCounters.SIZE_BYTES)
        self.board = SharedCounters(memory)
        self._pipe, theirs = Pipe()
        # Use a fresh process: fork is unsafe after CUDA is initialized, and multiprocessing's spawn would run
        # the user's script again. PYTHONPATH gives it the same module search path as this process.
        # Only the training process receives Ctrl-C; it then shuts this one down.
        self._process = _platform.start_child(
            [sys.executable, "-m", "heliotrope.island"],
            theirs,
            memory,
            {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        )
        theirs.close()
        _platform.close_shared_memory(memory)
        self._pipe.send(options)
        self._send_lock = threading.Lock()
        self._reader = threading.Thread(target=self._read, name="exchange", daemon=True)
        self._reader.start()

    def stepped(self, steps: int = 1) -> bool:
        """Record completed steps. Returns whether to call :meth:`ask` now, which is rare."""
        now_s = time.perf_counter()
        compute_s = now_s - self._trained_since_s
        self._compute_s += compute_s
        duty_share = self.board.duty_share
        if duty_share < 1:
            time.sleep(compute_s * (1 / duty_share - 1))
        self._steps_left -= steps
        self.board.steps += steps
        self._trained_since_s = time.perf_counter()
        return self._steps_left <= 0 or self.board.asks

    @property
    def steps_left(self) -> int:
        """Steps left until the next poll, unless a message arrives first."""
        return self._steps_left

    def ask(
        self,
        work: Work | None = None,
        *,
        saves: bool = False,
        timeout_s: float = math.inf,
        holds: bool = False,
    ) -> bool:
        """Execute the exchange process's calls until it lets training resume.

        :param work: training done since the previous call
        :param saves: request the island's state (`Trainer.save` without a checkpoint name)
        :param holds: leave a request for the run's first weights to the next call
        :returns: True to resume; False on timeout or for a held request: call again before the next step
        :raises HelioError: the error that ended the island's participation
        """
        if self.ending is not None:
            return True
        if not self._is_asking:
            counters = self.board
            if work is not None:
                counters.count(work.tokens, self._compute_s, work.loss, work.grad_norm, work.skipped_steps)
                counters.learning_rate = work.learning_rate
            self._compute_s = 0.0
            counters.cpu_s = time.process_time()
            counters.peak_bytes = _platform.peak_memory_bytes()
            self._is_asking = True
            self.send(Poll(saves))
        until_s, alive_s = time.monotonic() + timeout_s, time.monotonic()
        while self._is_asking and self.ending is None:
            try:
                command = self._commands.get(timeout=max(0.0, min(_MAX_WAIT_S, until_s - time.monotonic())))
            except queue.Empty:
                if time.monotonic() >= until_s:
                    return False
                if time.monotonic() >= alive_s + _POLL_TIMEOUT_S:
                    self._waiting()
                    alive_s = time.monotonic()
            else:
                if holds and isinstance(command, Call) and command.writes_first_model:
                    self._commands.put(command)
                    return False
                self._do(command)
        self._trained_since_s = time.perf_counter()
        return True

    def copied(self, fragment: int) -> None:
        """Report that an asynchronous `read` has finished. Thread-safe."""
        self.send(Copied(fragment))

    def close(self, reason: str) -> None:
        """Leave the run gracefully.

        :raises HelioError: an earlier fatal error that has not been raised yet
        """
        try:
            if self.ending is None and not self._has_ended():
                self.send(Leave(reason))
        finally:
            try:
                self._process.wait(_EXIT_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()
            self._reader.join(_EXIT_TIMEOUT_S)
            with self._send_lock:
                self._pipe.close()

    def send(self, answer: Reply) -> None:
        """Thread-safe. A closed pipe is reported by :meth:`ask`."""
        with self._send_lock, contextlib.suppress(OSError):
            self._pipe.send(answer)

    def _read(self) -> None:
        """Receive commands on a thread, because other ranks are called while this one trains."""
        try:
            while True:
                command = self._pipe.recv()
                if isinstance(command, ShareArray):
                    self._arrays[command.number] = receive_floats(self._pipe, command.elements)
                elif isinstance(command, OwnerCall) and self._forward is not None:
                    self._forward(command)
                else:
                    self._commands.put(command)
        except EOFError, ConnectionError:
            pass
        except Exception as error:
            what = f"The training process cannot receive from the exchange process: {error!r}."
            remedy = "Check the limits on open files and memory (ulimit -a), and join again."
            self._commands.put(Finished("failed", HelioError("HELIO-5002", what, remedy)))
        finally:
            self._commands.put(None)

    def _has_ended(self) -> bool:
        """Check for an unread final message from the exchange process, and raise its error if it has one."""
        while not self._commands.empty():
            command = self._commands.get()
            if isinstance(command, Finished):
                self._do(command)
                return True
        return False

    def _do(self, command: Command | None) -> None:
        match command:
            case None:
                self.ending = "failed"
                raise HelioError(
                    "HELIO-5002",
                    f"The exchange process exited with status {self._process.wait()}.",
                    "See its output above. Join again to continue from the run's current model.",
                )
            case Go(steps, place):
                self._steps_left, self.place = steps, place
                self._is_asking = False
            case Finished(reason, error):
                self.ending = reason
                self._is_asking = False
                if error is not None:
                    raise error
            case Call(method, arguments):
                self.send(self._called(method, arguments))

    def _called(self, method: str, arguments: tuple[Any, ...]) -> CallResult:
        try:
            return CallResult(
                getattr(self._trainer, method)(*(self._resolve_arrays(each) for each in arguments))
            )
        except HelioError as error:
            return CallResult(error=error)
        except Exception as error:
            # The user's code may catch this exception, but the island must leave the run regardless.
            detail = f"{type(error).__name__}: {error}"
            self.send(
                CallResult(
                    error=HelioError(
                        "HELIO-2003",
                        f"The trainer call `{method}` failed with {detail}.",
                        "Fix that error and join again.",
                    )
                )
            )
            raise

    def _resolve_arrays(self, argument: Any) -> Any:
        """Replace array references with their shared-memory arrays."""
        if isinstance(argument, Shared):
            return self._arrays[argument.number]
        if isinstance(argument, tuple) and any(isinstance(each, Shared) for each in argument):
            return tuple(self._resolve_arrays(each) for each in argument)
        return argument
