"""The connection from an island to its coordinator. Reconnects until the reconnect timeout expires."""

import asyncio
import random
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Final, Literal, Self
from urllib.parse import urlsplit

from heliotrope.connection.base_cache import BaseCache
from heliotrope.connection.base_files import BaseFiles
from heliotrope.connection.coordinator_socket import CoordinatorSocket
from heliotrope.connection.incoming import Connected, Download, InboundMessage, Incoming, Lost, Received
from heliotrope.connection.listening_clock import ListeningClock
from heliotrope.connection.route_search import ConnectionResult, Route, RouteSearch
from heliotrope.errors import HelioError
from heliotrope.protocol.frames import (
    MAX_PARTIAL_TRANSFERS,
    Content,
    MemorySink,
    PartialTransfer,
    Sink,
    encode_frames,
)
from heliotrope.protocol.hashes import PIECE_BYTES, Bytes
from heliotrope.protocol.messages import IslandMessage, PartialTransferInfo, is_final
from heliotrope.protocol.slices import MAX_SLICES, UploadUrls

# Backpressure: stop reading from the socket at this many unread items or payload bytes.
_MAX_UNREAD: Final = 256
_MAX_UNREAD_BYTES: Final = 2**30
# Fraction of the heartbeat timeout after which a silent route is dropped. With several routes, this leaves
# time to fail over before the coordinator drops the island.
_TIMEOUT_SHARE_ONE_ROUTE: Final = 1.0
_TIMEOUT_SHARE_MANY_ROUTES: Final = 2 / 3
# After this many consecutive malformed responses per route, assume a different program or version.
_MAX_FAULTS: Final = 5
_TICK_S: Final = 0.5
_MAX_TICK_S: Final = 2.0


class CoordinatorConnection:
    """A reconnecting connection with an inbox.

    Messages sent while disconnected are dropped; the coordinator requests them again. Use `async with`, or
    call `close` and await `wait_closed`, so that the final messages are flushed.
    """

    def __init__(
        self,
        routes: Sequence[Route],
        *,
        reconnect_timeout_s: float,
        log: Callable[[str], None],
        bases: BaseCache | None = None,
    ) -> None:
        """`routes` lead to the same coordinator, in order of preference (see `routes_of`).

        `reconnect_timeout_s` is how long to retry an unresponsive coordinator.
        `log` receives messages for the user. `bases` keeps frozen base models between runs.
        """
        self._routes = tuple(routes)
        self._reconnect_timeout_s = reconnect_timeout_s
        self._log = log
        self._clock = ListeningClock(_MAX_TICK_S, time.monotonic())
        self._search = self._new_search()
        self._inbox: deque[tuple[Incoming, CoordinatorSocket]] = deque()
        self._unread_bytes = 0
        self._inbox_changed = asyncio.Event()
        self._inbox_has_space = asyncio.Event()
        self._awake = asyncio.Event()
        self._awake.set()
        self._closing = asyncio.Event()
        # The open socket, and the socket that the session last saw as connected. Messages are sent only on
        # the latter.
        self._socket: CoordinatorSocket | None = None
        self._known: CoordinatorSocket | None = None
        self._partial_transfers: tuple[PartialTransfer, ...] = ()
        self._bases = BaseFiles(bases)
        # The open socket's unfinished downloads, by number.
        self._downloads: dict[int, Download] = {}
        # Gets these messages at once, so that an upload does not wait for the session.
        self.on_upload_urls: Callable[[UploadUrls], None] = lambda _: None
        # False once requests for slices keep failing.
        self.passes_slices = True
        self._fault: Exception | None = None
        self._faults = 0
        # Set by a `stop` or a final refusal, after which there is no reconnect.
        self._got_final_message = False
        self._was_admitted = False
        self._logged_errors: dict[Route, str] = {}
        self._ticking = asyncio.create_task(self._tick())
        self._reconnect_task = asyncio.create_task(self._keep_connected())

    async def next(self, timeout_s: float) -> Incoming | Literal["timeout"] | None:
        """Return the next item, or None after `close`.

        Raises HELIO-4002 if the coordinator stays unreachable, or HELIO-4004 if it violates the protocol.
        """
        if not self._inbox and self._fault is None and not self._closing.is_set():
            await self.idle(timeout_s)
        if self._inbox:
            item, socket = self._inbox.popleft()
            self._unread_bytes -= _bytes_of(item)
            if not self._is_full:
                self._inbox_has_space.set()
            # The socket may have been replaced while the session was busy. A reply must use the socket on
            # which its request arrived.
            if isinstance(item, Connected):
                self._known = socket
            elif isinstance(item, Lost):
                self._known = None
            return item
        if self._fault is not None:
            raise self._fault
        return None if self._closing.is_set() else "timeout"

    async def idle(self, timeout_s: float) -> None:
        """Wait for a new item, `wake` or the timeout, without taking an item."""
        self._inbox_changed.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._inbox_changed.wait()

    def send(self, message: IslandMessage) -> None:
        if self._known is not None:
            self._known.send(message)

    async def transfer(self, content: Content, payload: Bytes, hash: str, from_bytes: int = 0) -> None:
        """Upload a payload. Returns when the last byte is sent or the connection is lost.

        `from_bytes` is the offset that the coordinator reports having. An invalid offset restarts the upload.
        """
        if self._known is not None:
            total_bytes = memoryview(payload).nbytes
            can_be = from_bytes == total_bytes or (from_bytes < total_bytes and from_bytes % PIECE_BYTES == 0)
            await self._known.transfer(encode_frames(content, payload, hash, from_bytes if can_be else 0))

    def end_download(self, download: Download, size_bytes: int = 0, busy_s: float = 0.0) -> None:
        """Release a download's URLs, after fetching `size_bytes` in `busy_s`."""
        if self._downloads.get(download.number) is download:
            del self._downloads[download.number]
        self.send(
            {
                "kind": "download-end",
                "download": download.number,
                "bytes": size_bytes,
                "busyMs": round(1000 * busy_s),
            }
        )

    def reconnect(self, why: str) -> None:
        if self._known is not None:
            self._known.end(why)

    def abandon(self, why: str) -> None:
        """Reconnect after a failed download, and drop the unread items that depend on it.

        :raises HelioError: HELIO-4002 if the run has finished, so that its last version is not sent again
        """
        self.reconnect(why)
        unread = [item for item, socket in self._inbox if socket is self._known]
        if InboundMessage({"kind": "stop", "reason": "finished"}) in unread:
            raise HelioError(
                "HELIO-4002",
                f"The run has finished, but its final parameters did not arrive ({why}).",
                "The model here is out of date. Get the run's model from its host.",
            )
        self._inbox = deque(
            each for each in self._inbox if each[1] is not self._known or _stands_alone(each[0])
        )
        self._unread_bytes = sum(_bytes_of(item) for item, _ in self._inbox)
        self._inbox_has_space.set()

    @property
    def route(self) -> Route:
        """The route of the latest connection."""
        return self._known.route if self._known is not None else self._search.route

    @property
    def base_url(self) -> str:
        """The coordinator's HTTP address on the latest route."""
        url = urlsplit(self.route.url)
        return f"{'https' if url.scheme == 'wss' else 'http'}://{url.netloc}"

    @property
    def is_host_near(self) -> bool:
        """Whether the island is connected to a host in its own network."""
        return self._socket is not None and self._socket.is_host_near

    @property
    def beginnings(self) -> list[PartialTransferInfo]:
        """Partially received transfers and cached bases, in the format of the `resume` message."""
        partial: list[PartialTransferInfo] = [
            {"hash": each.hash, "bytes": each.received_bytes} for each in self._partial_transfers
        ]
        return [*partial, *self._bases.tags()][:MAX_PARTIAL_TRANSFERS]

    def wake(self) -> None:
        """End the current `next` call as if it timed out.

        Like all methods, call it on the event loop's thread.
        """
        self._inbox_changed.set()

    def sleep(self) -> None:
        """Flush and disconnect, without leaving the run, until `awaken` is called."""
        self._awake.clear()
        if self._socket is not None:
            self._socket.close()

    def awaken(self) -> None:
        """Reconnect after `sleep`. The reconnect timeout restarts."""
        self._search = self._new_search()
        self._awake.set()

    def close(self) -> None:
        """Close permanently. Queued messages get a short time to be sent."""
        self._closing.set()
        self._awake.set()
        self._inbox_changed.set()
        if self._socket is not None:
            self._socket.close()

    async def wait_closed(self) -> None:
        """Wait for `close` to finish, then delete the temporary files."""
        await self._reconnect_task
        self._bases.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
        await self.wait_closed()

    async def _keep_connected(self) -> None:
        try:
            while not self._is_over:
                await self._awake.wait()
                if not self._is_over:
                    await self._connect()
        except Exception as error:
            self._fault = error
            self._inbox_changed.set()
        finally:
            self._ticking.cancel()

    async def _connect(self) -> None:
        """Run one connection on the current route, then wait out the backoff."""
        search = self._search
        route = search.route
        socket = CoordinatorSocket(
            route,
            connect_s=search.connect_s(self._now_s()),
            share_of_lease=_TIMEOUT_SHARE_MANY_ROUTES if search.has_others else _TIMEOUT_SHARE_ONE_ROUTE,
            before=self._partial_transfers,
            sink=self._sink,
            cached_base=self._bases.cached,
            now_s=self._now_s,
            put=self._put,
            has_room=self._has_room,
        )
        self._socket = socket
        ended = await socket.run()
        self._socket = None
        self._partial_transfers = socket.beginnings
        while self._downloads:
            self._downloads.popitem()[1].lost.set()
        if socket.is_opened:
            self._deliver(Lost(), socket)
        if self._is_over:
            return
        self._count_faults(socket.fault, ended)
        if not self._awake.is_set() or search is not self._search:
            return
        wait_s = search.after(ended, self._now_s())
        if wait_s is None:
            raise search.unreachable
        self._log_error(route, ended, wait_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await self._closing.wait()

    async def _has_room(self) -> None:
        while self._is_full:
            self._inbox_has_space.clear()
            await self._inbox_has_space.wait()

    def _put(self, item: Incoming) -> None:
        socket = self._socket
        assert socket is not None
        if isinstance(item, InboundMessage):
            if item.message["kind"] == "refused":
                self._got_final_message = is_final(item.message)
            elif item.message["kind"] == "stop":
                self._got_final_message = True
            elif item.message["kind"] == "admitted":
                self._admitted()
            elif item.message["kind"] == "upload-urls":
                return self.on_upload_urls(item.message)
            elif item.message["kind"] == "download-slice":
                download = self._downloads.get(item.message["download"])
                if download is not None and download.slices.qsize() < MAX_SLICES:
                    download.slices.put_nowait(item.message)
                return
            elif item.message["kind"] == "download-begin":
                item = Download(item.message["download"], item.message["content"])
                self._downloads[item.number] = item
        self._deliver(item, socket)

    def _deliver(self, item: Incoming, socket: CoordinatorSocket) -> None:
        self._inbox.append((item, socket))
        self._unread_bytes += _bytes_of(item)
        self._inbox_changed.set()

    @property
    def _is_full(self) -> bool:
        return len(self._inbox) >= _MAX_UNREAD or self._unread_bytes > _MAX_UNREAD_BYTES

    @property
    def _is_over(self) -> bool:
        return self._closing.is_set() or self._got_final_message

    def _admitted(self) -> None:
        self._logged_errors.clear()
        if self._search.is_detour:
            self._log(f"connected via {self._search.route}")
        elif self._was_admitted:
            self._log("reconnected")
        self._was_admitted = True

    def _count_faults(self, fault: HelioError | None, ended: ConnectionResult) -> None:
        """Count protocol errors. A few are retried, because the network may have corrupted the message."""
        if fault is not None:
            self._faults += 1
            if self._faults >= _MAX_FAULTS * len(self._routes):
                raise fault
        elif ended.joined_s is not None:
            self._faults = 0

    @property
    def _retry_notice(self) -> str:
        """The end of a connection error message: how long the island will retry."""
        minutes = round(self._reconnect_timeout_s / 60)
        if self._was_admitted or minutes < 2:
            return "retrying."
        return f"retrying for {minutes} min. If the run has ended, this address no longer responds."

    def _log_error(self, route: Route, ended: ConnectionResult, wait_s: float) -> None:
        """Log each route's error once, until it changes."""
        if ended.is_to_first:
            self._log("the relay is back; reconnecting through it")
        elif ended.joined_s is not None:
            self._log(f"connection lost ({ended.why}); reconnecting")
        elif self._logged_errors.get(route) != ended.why:
            self._logged_errors[route] = ended.why
            if ended.retry_after_s is not None:
                self._log(f"{ended.why} Retrying in {max(1, round(wait_s))} s")
            else:
                remedy = f" {ended.remedy}" if ended.remedy else ""
                self._log(f"{route}: {ended.why.removesuffix('.')}; {self._retry_notice}{remedy}")

    def _sink(self, content: Content, total_bytes: int) -> Sink:
        return self._bases.make() if content["kind"] == "base" else MemorySink(total_bytes)

    def _new_search(self) -> RouteSearch:
        return RouteSearch(self._routes, self._reconnect_timeout_s, self._now_s(), random.random)

    def _now_s(self) -> float:
        return self._clock.at(time.monotonic())

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(_TICK_S)
            self._clock.tick(time.monotonic())


def _stands_alone(item: Incoming) -> bool:
    return isinstance(item, Lost) or (
        isinstance(item, InboundMessage) and item.message["kind"] in ("receipt", "refused", "stop")
    )


def _bytes_of(item: Incoming) -> int:
    return len(item.payload) if isinstance(item, Received) and isinstance(item.payload, memoryview) else 0
