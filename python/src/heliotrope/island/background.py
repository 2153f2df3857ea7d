"""Background work of the exchange process: asyncio tasks, and a thread for work on whole payloads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

T = TypeVar("T")


class Background:
    def __init__(self, failed: Callable[[], None]) -> None:
        """`failed` is called when a task fails. :meth:`check` then raises its error."""
        self._failed = failed
        self._codecs = ThreadPoolExecutor(1, "codecs")
        self._tasks: set[asyncio.Task[None]] = set()
        self._fault: BaseException | None = None

    @property
    def has_failed(self) -> bool:
        return self._fault is not None

    def check(self) -> None:
        """Raise the first error of a background task, if any."""
        if self._fault is not None:
            raise self._fault

    def in_codecs(self, work: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        return asyncio.get_running_loop().run_in_executor(self._codecs, work, *arguments)

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._codecs.shutdown(wait=True, cancel_futures=True)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._fault = self._fault or error
            self._failed()
