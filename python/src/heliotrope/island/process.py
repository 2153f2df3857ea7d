"""Rank 0's side of the island: reports steps, and runs the island's calls between them.

The loop polls only when it has used the steps that it was granted, or when the island has interrupted it. It
then executes calls until the next grant.
"""

from __future__ import annotations

import itertools
import math
import queue
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import asdict, is_dataclass
from pathlib import Path
from typing import Any

import numpy as np

from heliotrope import _platform
from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.frames import Frame, Header
from heliotrope.island.background import answer
from heliotrope.island.buffers import Buffers
from heliotrope.island.calls import BackgroundCall, HostWeights, NoisySteps, Options, Reply, Work
from heliotrope.island.channel import Channel
from heliotrope.version import VERSION

# Maximum single wait for a command. Between waits, `waiting` signals that this process is alive.
_POLL_TIMEOUT_S = 5.0
# On Windows, Ctrl-C does not interrupt a wait for a queue.
_MAX_WAIT_S = 0.25

# The calls whose arguments are more than JSON and buffers.
_PARSERS: Mapping[str, Callable[..., tuple[Any, ...]]] = {
    "prepare": lambda fields: (Assignment.of(fields),),
    "write_description": lambda file, weights, names: (Path(file), HostWeights(**weights), tuple(names)),
}


class IslandProcess:
    def __init__(
        self,
        options: Options,
        trainer: object,
        waiting: Callable[[], None],
        call_owner: Callable[[int, BackgroundCall], None],
    ) -> None:
        """:param trainer: has the methods that the island calls between two steps
        :param waiting: called periodically while the trainer is idle
        :param call_owner: passes a call to a rank's `SliceOwner`, on another thread. It must not block.
        """
        self._trainer = trainer
        self._waiting = waiting
        self._call_owner = call_owner
        self._buffers = Buffers()
        # None: the island has exited.
        self._commands: queue.SimpleQueue[Header | None] = queue.SimpleQueue()
        self._requests: dict[int, Future[Frame]] = {}
        self._request_ids = itertools.count()
        self._error: HelioError | None = None
        self._is_interrupted = self._is_asking = False
        self._steps = 0
        self._compute_s = self._trained_since_s = 0.0
        # Steps until the next poll, unless the island interrupts.
        self.steps_left = 0
        # The run's step at the last grant.
        self.place = 0
        # How the run ended for this island; None while it is running.
        self.ending: str | None = None
        self._channel = Channel(self._received, lambda: self._put(None))
        self._channel.send(
            {"kind": "start", "version": VERSION, "options": _finite(_in_camel_case(asdict(options)))}
        )
        self._channel.listen()

    def stepped(self, steps: int = 1) -> bool:
        """Record completed steps. Returns whether to call :meth:`ask` now, which is rare."""
        now_s = time.perf_counter()
        self._compute_s += now_s - self._trained_since_s
        self._trained_since_s = now_s
        self._steps += steps
        self.steps_left -= steps
        return self.steps_left <= 0 or self._is_interrupted

    def ask(
        self,
        work: Work | None = None,
        *,
        noisy_steps: Callable[[], Sequence[NoisySteps]] = tuple,
        saves: bool = False,
        timeout_s: float = math.inf,
        holds: bool = False,
    ) -> bool:
        """Execute the island's calls until it lets training resume.

        :param work: training done since the previous call
        :param noisy_steps: returns every DP-SGD step so far
        :param saves: request the island's state (a call of `save` without a checkpoint name)
        :param holds: leave a request for the run's first weights to the next call
        :returns: True to resume; False on timeout or for a held request: call again before the next step
        :raises HelioError: the error that ended the island's participation
        """
        if self.ending is not None:
            return True
        if not self._is_asking:
            self._poll(work, noisy_steps, saves)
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
                if holds and command is not None and _writes_first_weights(command):
                    self._commands.put(command)
                    return False
                self._do(command)
        self._trained_since_s = time.perf_counter()
        return True

    def copied(self, fragment: int) -> None:
        """Report that an asynchronous `read` has finished. Thread-safe, like the next four methods."""
        self._channel.send({"kind": "copied", "fragment": fragment})

    def say(self, sentence: str) -> None:
        self._channel.send({"kind": "say", "sentence": sentence})

    def failed(self, error: HelioError) -> None:
        """Report that another rank has failed."""
        self._channel.send({"kind": "failed", "error": error.fields})

    def reply(self, reply: Reply) -> None:
        header, value = {"kind": "reply", "id": reply.id}, reply.value
        if reply.error is not None:
            self._channel.send({**header, "error": reply.error.fields})
        elif isinstance(value, bytes | np.ndarray):
            self._channel.send(header, memoryview(value))
        else:
            fields = _finite(_in_camel_case(asdict(value))) if is_dataclass(value) else value  # type: ignore[arg-type]
            self._channel.send({**header, "value": fields})

    def request_batch(self, part: str, number: int) -> Future[Frame]:
        """See `RequestBatch`."""
        id_ = next(self._request_ids)
        self._requests[id_] = requested = Future[Frame]()
        self._channel.send({"kind": "batch", "id": id_, "part": part, "number": number})
        self._fail_requests()
        return requested

    def close(self, reason: str) -> None:
        """Leave the run gracefully.

        :raises HelioError: an earlier fatal error that has not been raised yet
        """
        try:
            while self.ending is None and not self._commands.empty():
                if (command := self._commands.get()) is not None and command["kind"] == "finished":
                    self._do(command)
            self._channel.send({"kind": "leave", "reason": reason})
        finally:
            self._channel.close()

    def _poll(self, work: Work | None, noisy_steps: Callable[[], Sequence[NoisySteps]], saves: bool) -> None:
        # A step before the first grant is reported with the next ones.
        steps, compute_s = (0, 0.0) if work is None else (self._steps, self._compute_s)
        self._channel.send(
            {
                "kind": "poll",
                **_finite(_in_camel_case(asdict(work or Work(0)))),
                "steps": steps,
                "computeS": compute_s,
                "noisySteps": noisy_steps() if steps > 0 else None,
                "saves": saves,
                "usage": {"cpuS": time.process_time(), "peakBytes": _platform.peak_memory_bytes()},
            }
        )
        self._steps -= steps
        self._compute_s -= compute_s
        self._is_asking = True

    def _received(self, frame: Header, payload: bytearray) -> None:
        """On the reading thread, because transfers continue while the loop trains."""
        match frame["kind"]:
            case "background":
                data = (np.frombuffer(payload, np.uint8),) if payload else ()
                call = BackgroundCall(frame["id"], frame["method"], (*frame["arguments"], *data))
                if frame["rank"] is None:
                    answer(self._buffers, 0, call, self.reply)
                else:
                    self._call_owner(frame["rank"], call)
            case "batch":
                if requested := self._requests.pop(frame["id"], None):
                    requested.set_result((frame, payload))
            case "interrupt":
                self._is_interrupted = True
            case _:
                self._put(frame)

    def _put(self, command: Header | None) -> None:
        self._commands.put(command)
        self._is_interrupted = command is None or command["kind"] == "finished"
        if self._is_interrupted:
            self._error = self._error or (command and _error_in(command)) or _island_exited()
            self._fail_requests()

    def _fail_requests(self) -> None:
        for id_ in list(self._requests) if self._error is not None else ():
            if requested := self._requests.pop(id_, None):
                requested.set_exception(self._error)

    def _do(self, command: Header | None) -> None:
        match command:
            case None:
                self.ending = "failed"
                raise _island_exited(f" with status {self._channel.close()}")
            case {"kind": "go", "steps": steps, "place": place}:
                self.steps_left, self.place, self._is_asking = steps, place, False
            case {"kind": "finished", "ending": ending}:
                self.ending, self._is_asking = ending, False
                if error := _error_in(command):
                    raise error
            case {"kind": "call", "id": id_, "method": method, "arguments": arguments}:
                self._call(id_, method, arguments)

    def _call(self, id_: int, method: str, arguments: Sequence[Any]) -> None:
        try:
            parsed = _PARSERS[method](*arguments) if method in _PARSERS else map(self._with_arrays, arguments)
            self.reply(Reply(id_, getattr(self._trainer, method)(*parsed)))
        except HelioError as error:
            self.reply(Reply(id_, error=error))
        except Exception as error:
            # The user's code may catch this exception, but the island must leave the run regardless.
            what = f"The trainer call `{method}` failed with {type(error).__name__}: {error}."
            self.reply(Reply(id_, error=HelioError("HELIO-2003", what, "Fix that error and join again.")))
            raise

    def _with_arrays(self, argument: Any) -> Any:
        match argument:
            case {"buffer": name}:
                return self._buffers.arrays[name]
            case list():
                return tuple(map(self._with_arrays, argument))
        return argument


def _writes_first_weights(command: Header) -> bool:
    return command.get("method") == "write_description" and bool(command["arguments"][2])


def _error_in(finished: Header) -> HelioError | None:
    return HelioError(**finished["error"]) if "error" in finished else None


def _island_exited(how: str = "") -> HelioError:
    return HelioError(
        "HELIO-5002",
        f"The island's process exited{how}.",
        "See its output above. Join again to continue from the run's current model.",
    )


def _in_camel_case(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {key[0] + key.title().replace("_", "")[1:]: value for key, value in fields.items()}


def _finite(fields: Mapping[str, Any]) -> dict[str, Any]:
    """JSON has no NaN or infinity, so these become the largest number."""
    largest = sys.float_info.max
    return {
        key: largest if isinstance(value, float) and not math.isfinite(value) else value
        for key, value in fields.items()
    }
