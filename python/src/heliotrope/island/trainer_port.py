"""The exchange process's end of the pipe to the training process."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from itertools import count
from typing import Any

import numpy as np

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
    OwnerCall,
    OwnerResult,
    Poll,
    RankFailed,
    Reply,
    ShareArray,
    Shared,
)
from heliotrope.island.shared_memory import Floats, send_floats


class TrainerLeftError(Exception):
    """The training process has left the run or exited."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class TrainerPort:
    """Calls the trainer's methods while it is polling, and lets it train in between."""

    def __init__(self, connection: _platform.Pipe, trainer_pid: int) -> None:
        self._connection = connection
        self._trainer_pid = trainer_pid
        self._answers: deque[Reply] = deque()
        self._waiting: asyncio.Future[None] | None = None
        self._left: TrainerLeftError | HelioError | None = None
        self._owner_calls: dict[int, asyncio.Future[Any]] = {}
        self._numbers = count()
        self._arrays: dict[int, int] = {}
        # Asynchronous copies in progress, by fragment.
        self._copies: dict[int, asyncio.Future[None]] = {}
        self._stop_reading = _platform.watch_pipe(
            connection, self._received, lambda: self._received(Leave("its training process ended"))
        )

    def array(self, elements: int) -> Floats:
        """Allocate zeros that are shared with the training process."""
        number = len(self._arrays)
        self._send(ShareArray(number, elements))
        array = send_floats(self._connection, self._trainer_pid, elements)
        self._arrays[id(array)] = number
        return array

    async def call(self, method: str, *arguments: Any) -> Any:
        """Call a `Trainer` method. Raises the HelioError that the trainer raised, if any."""
        self._send(Call(method, tuple(self._named(argument) for argument in arguments)))
        answer = await self._answer()
        assert isinstance(answer, CallResult)
        if answer.error is not None:
            raise answer.error
        return answer.value

    def call_owner(self, rank: int, method: str, arguments: tuple[Any, ...]) -> asyncio.Future[Any]:
        """Call a method of another rank's `SliceOwner`, whether or not the trainer is polling."""
        result, number = asyncio.get_running_loop().create_future(), next(self._numbers)
        try:
            self.require_there()
            self._send(OwnerCall(number, rank, method, arguments))
            self._owner_calls[number] = result
        except (TrainerLeftError, HelioError) as error:
            result.set_exception(error)
        return result

    def require_there(self) -> None:
        """Raise TrainerLeftError if the training process is gone, or the error with which a rank failed."""
        if self._left is not None:
            raise self._left

    async def asked(self) -> Poll:
        """Wait until the training process polls."""
        answer = await self._answer()
        assert isinstance(answer, Poll)
        return answer

    async def go(self, steps: int, place: int) -> Poll:
        """Resume training until the next poll."""
        self._send(Go(steps, place))
        return await self.asked()

    async def read(self, fragment: int, into: Floats) -> asyncio.Future[None] | None:
        """Copy a fragment. Returns a future if the copy is still in progress."""
        copying = asyncio.get_running_loop().create_future()
        self._copies[fragment] = copying
        return None if await self.call("read", fragment, into) else copying

    def over(self, reason: str, error: HelioError | None = None) -> None:
        if not isinstance(self._left, TrainerLeftError):
            with suppress(TrainerLeftError):
                self._send(Finished(reason, error))

    def close(self) -> None:
        self._stop_reading()
        self._connection.close()

    def _named(self, argument: Any) -> Any:
        if isinstance(argument, np.ndarray) and argument.size > 0:
            return Shared(self._arrays[id(argument)])
        if isinstance(argument, tuple) and any(isinstance(each, np.ndarray) for each in argument):
            return tuple(self._named(each) for each in argument)
        return argument

    async def _answer(self) -> Reply:
        while not self._answers:
            if self._left is not None:
                raise self._left
            self._waiting = asyncio.get_running_loop().create_future()
            await self._waiting
        return self._answers.popleft()

    def _received(self, answer: Reply) -> None:
        if isinstance(answer, Copied):
            return self._copies.pop(answer.fragment).set_result(None)
        if isinstance(answer, OwnerResult):
            return self._resolve(answer.number, answer.value, answer.error)
        if isinstance(answer, Leave | RankFailed):
            left = TrainerLeftError(answer.reason) if isinstance(answer, Leave) else answer.error
            self._left = self._left or left
            for number in list(self._owner_calls):
                self._resolve(number, None, self._left)
        else:
            self._answers.append(answer)
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)

    def _resolve(self, number: int, value: Any, error: Exception | None) -> None:
        result = self._owner_calls.pop(number, None)
        if result is None or result.done():
            return
        if error is None:
            result.set_result(value)
        else:
            result.set_exception(error)
            # One error fails many calls, and is reported once.
            result.exception()

    def _send(self, order: Command) -> None:
        try:
            self._connection.send(order)
        except BrokenPipeError, ConnectionResetError:
            raise TrainerLeftError("its training process ended") from None
