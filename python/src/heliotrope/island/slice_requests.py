"""Schedules and retries the HTTP requests of an island's slice owners in one direction."""

from __future__ import annotations

import asyncio
import random
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from heliotrope.connection import CoordinatorConnection
from heliotrope.connection.slice_client import Location, RequestFailure, locate
from heliotrope.errors import HelioError
from heliotrope.island.owners import Owners
from heliotrope.island.partition import Slice
from heliotrope.island.slice_owner import connections_per_rank

# Waits before each further attempt at a slice. After the last, the island reconnects.
_RETRY_WAITS_S = (0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0)
# Client errors that a cancellation or time can resolve.
_RETRIED = (408, 410, 429)
# S3 answers 403 once a URL has expired, and 400 once the temporary credentials that signed it have. An upload
# asks for new URLs. A download gets them only by reconnecting.
EXPIRED = (400, 403)
# Consecutive transfers that may fail although the coordinator answers, as when a firewall blocks the bucket.
_MAX_FAILED_TRANSFERS = 5
# Those after which the island returns to frames, if the slices go through the host's own port. A proxy may
# pass only the WebSocket, or only rank 0 may reach the host. A host with a bucket may be too small for that.
_MAX_FAILED_AT_HOST = 2


class TransferError(Exception):
    """A slice could not be transferred. `status` is that of the last response, or 0."""

    def __init__(self, why: str, status: int = 0) -> None:
        super().__init__(why)
        self.status = status


class SliceRequests:
    def __init__(self, connection: CoordinatorConnection, owners: Owners, method: str) -> None:
        """`method` is the owners' `put` or `fetch`."""
        self._connection = connection
        self._owners = owners
        self._method = method
        self._retried = _RETRIED + (EXPIRED if method == "put" else ())
        # Twice the connections, so that an owner has its next request before the last one is answered.
        window = 2 * connections_per_rank(len(owners.partition.owners()))
        self._windows: dict[int, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(window))
        self._failed_transfers = 0
        self._is_at_host = False
        self._open = 0
        self._since_s = 0.0
        self._busy_s = 0.0

    @property
    def busy_s(self) -> float:
        """The total time during which a request was open."""
        return self._busy_s + (time.monotonic() - self._since_s if self._open else 0)

    async def request(
        self, part: Slice, url: Callable[[RequestFailure | None], Awaitable[str | None]], *arguments: Any
    ) -> Any:
        """Transfer a slice, and return the owner's result.

        :param url: gets the previous failure, and returns the URL to try, or None if there is nothing to do
        :raises TransferError: if all attempts fail
        """
        async with self._windows[part.owner]:
            failure: RequestFailure | None = None
            waits_s = iter(_RETRY_WAITS_S)
            while (target := await url(failure)) is not None:
                self._is_at_host = target.startswith("/")
                location = locate(target, self._connection.base_url, self._connection.route.fingerprint)
                # A distant host must not reach devices in the owner's network, which have no trusted
                # certificate.
                if not (self._is_at_host or target.startswith("https://") or self._connection.is_host_near):
                    raise TransferError(f"{location.origin}: the bucket of a distant host must use TLS")
                result = await self._attempt(part, location, *arguments)
                if not isinstance(result, RequestFailure):
                    return result
                failure, wait_s = result, next(waits_s, None)
                if wait_s is None or (400 <= failure.status < 500 and failure.status not in self._retried):
                    raise TransferError(f"{location.origin}: {failure.why}", failure.status)
                await asyncio.sleep(wait_s * random.uniform(0.75, 1.25))
        return None

    def succeeded(self) -> None:
        self._failed_transfers = 0

    def failed(self, error: TransferError) -> str:
        """Count a failed transfer, and return the reason to reconnect. Raises HELIO-4002 after too many."""
        what = f"slices cannot be {'uploaded to' if self._method == 'put' else 'downloaded from'} {error}"
        self._failed_transfers += 1
        if self._failed_transfers >= _MAX_FAILED_TRANSFERS:
            remedy = (
                "Even new URLs are refused. Ask the host's operator to check its clock, and its credentials "
                "for the bucket. If you use a proxy, check that too."
                if error.status in EXPIRED
                else "Every rank must reach that address. Check firewalls and HTTPS_PROXY on all nodes."
            )
            raise HelioError("HELIO-4002", f"The coordinator answers, but {what}.", remedy)
        if self._is_at_host and self._failed_transfers >= _MAX_FAILED_AT_HOST:
            self._connection.passes_slices = False
            return f"{what}; from now on, this island exchanges whole fragments over its WebSocket"
        return what

    async def _attempt(self, part: Slice, location: Location, *arguments: Any) -> Any:
        if self._open == 0:
            self._since_s = time.monotonic()
        self._open += 1
        try:
            return await self._owners.call(part.owner, self._method, part, location, *arguments)
        finally:
            self._open -= 1
            if self._open == 0:
                self._busy_s += time.monotonic() - self._since_s


async def all_of[T](work: Iterable[Coroutine[Any, Any, T] | asyncio.Future[T]]) -> list[T]:
    """Like `asyncio.gather`, but the first error cancels the rest."""
    tasks = [asyncio.ensure_future(each) for each in work]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


async def unless(event: asyncio.Event, work: Coroutine[Any, Any, None]) -> bool:
    """Run `work`, and cancel it when `event` is set. Returns whether it finished."""
    task, waiting = asyncio.ensure_future(work), asyncio.ensure_future(event.wait())
    try:
        await asyncio.wait([task, waiting], return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            return False
        task.result()
        return True
    finally:
        task.cancel()
        waiting.cancel()
        await asyncio.wait([task])
