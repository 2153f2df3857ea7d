"""Calls the `SliceOwner` of any rank from the exchange process, and answers such calls on the other ranks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.island.calls import OwnerCall, OwnerResult
from heliotrope.island.partition import Partition
from heliotrope.island.slice_owner import SliceOwner

# Takes a rank, a method's name and its arguments.
RemoteCall = Callable[[int, str, tuple[Any, ...]], asyncio.Future[Any]]


class Owners:
    """A call starts at once, and each owner gets its calls in order."""

    def __init__(self, first: SliceOwner, partition: Partition, remote: RemoteCall | None = None) -> None:
        self.first = first
        self.partition = partition
        self._remote = remote

    def call(self, rank: int, method: str, *arguments: Any) -> asyncio.Future[Any]:
        if rank > 0:
            assert self._remote is not None
            return self._remote(rank, method, arguments)
        return asyncio.wrap_future(_started(self.first, method, arguments))

    def each(self, fragment: int, method: str, *arguments: Any) -> asyncio.Future[list[Any]]:
        """Call all owners of a fragment."""
        return asyncio.gather(
            *(self.call(rank, method, *arguments) for rank in self.partition.owners(fragment))
        )

    def tell(self, fragment: int, method: str, *arguments: Any) -> None:
        """Like :meth:`each`, without a result. A lost rank is reported to the session separately."""
        self.each(fragment, method, *arguments).add_done_callback(
            lambda done: done.cancelled() or done.exception()
        )

    def each_slice(self, fragment: int, method: str, *arguments: Any) -> list[asyncio.Future[Any]]:
        """Call the owner of each slice, with that slice as the first argument."""
        return [self.call(part.owner, method, part, *arguments) for part in self.partition.slices[fragment]]


def answer(owner: SliceOwner, call: OwnerCall, reply: Callable[[OwnerResult], None]) -> None:
    """Execute a call from the exchange process. `reply` may be called later, from another thread."""

    def finished(future: Future[Any]) -> None:
        if future.cancelled():
            return
        error = future.exception()
        if error is None:
            return reply(OwnerResult(call.number, future.result()))
        if not isinstance(error, HelioError):
            error = HelioError(
                "HELIO-2003",
                f"The exchange failed on rank {call.rank} with {type(error).__name__}: {error}.",
                "If memory ran out, use more ranks or machines. Otherwise please report it.",
            )
        reply(OwnerResult(call.number, error=error))

    _started(owner, call.method, call.arguments).add_done_callback(finished)


def _started(owner: SliceOwner, method: str, arguments: tuple[Any, ...]) -> Future[Any]:
    outcome: Future[Any] = Future()
    try:
        result = getattr(owner, method)(*arguments)
        if isinstance(result, Future):
            return result
        outcome.set_result(result)
    except Exception as error:
        outcome.set_exception(error)
    return outcome
