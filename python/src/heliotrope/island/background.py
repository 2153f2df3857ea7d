"""Executes the island's calls that do not wait for the end of a step, on any rank."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.island.calls import BackgroundCall, Reply


def answer(target: object, rank: int, call: BackgroundCall, reply: Callable[[Reply], None]) -> None:
    """If the method returns a future, `reply` is called later, from another thread."""

    def fail(error: BaseException) -> None:
        if not isinstance(error, HelioError):
            error = HelioError(
                "HELIO-2003",
                f"The exchange failed on rank {rank} with {type(error).__name__}: {error}.",
                "If memory ran out, use more ranks or machines. Otherwise please report it.",
            )
        reply(Reply(call.id, error=error))

    def finished(future: Future[Any]) -> None:
        if future.cancelled():
            return
        if error := future.exception():
            return fail(error)
        reply(Reply(call.id, future.result()))

    try:
        result = getattr(target, call.method)(*call.arguments)
    except Exception as error:
        return fail(error)
    if isinstance(result, Future):
        return result.add_done_callback(finished)
    reply(Reply(call.id, result))
