"""One WebSocket to the coordinator, from the connection attempt until it closes."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from websockets.exceptions import ConnectionClosed

from heliotrope.connection.incoming import Connected, InboundMessage, Incoming, Received
from heliotrope.connection.payload_bounds import max_payload_bytes
from heliotrope.connection.route_errors import explain_connect_error
from heliotrope.connection.route_search import ConnectionResult, Route
from heliotrope.connection.web_socket import (
    CLOSE_TIMEOUT_S,
    CountingWebSocket,
    UpgradeRefused,
    is_near,
    open_web_socket,
)
from heliotrope.errors import HelioError
from heliotrope.protocol.frames import Content, FrameAssembler, PartialTransfer, Sink
from heliotrope.protocol.manifest import Fragment, fragments_in
from heliotrope.protocol.messages import (
    MODEL_AWAITED,
    CoordinatorMessage,
    IslandMessage,
    is_final,
    read_coordinator_message,
)
from heliotrope.protocol.schema import displayable

# Interval between heartbeat checks. The island sends its own heartbeat half as often.
_HEARTBEAT_CHECK_S: Final = 1.0
# Timeout from the challenge to admission. Many other islands may be queued.
_ADMISSION_S: Final = 30.0
_MIN_TIMEOUT_S: Final = 1.0
_MAX_TIMEOUT_S: Final = 3_600.0
_CLOSE_NORMAL: Final = 1000
_CLOSE_POLICY: Final = 1008
# Close code: the relay that this island used before is available again.
_RELAY_IS_BACK: Final = 4001


class CoordinatorSocket:
    """Sends heartbeats, and closes when the coordinator's heartbeats time out."""

    def __init__(
        self,
        route: Route,
        *,
        connect_s: float,
        share_of_lease: float,
        before: Sequence[PartialTransfer],
        sink: Callable[[Content, int], Sink],
        cached_base: Callable[[str], PartialTransfer | None] = lambda _: None,
        now_s: Callable[[], float],
        put: Callable[[Incoming], None],
        has_room: Callable[[], Awaitable[None]],
    ) -> None:
        """Configure the socket; `run` opens it.

        `connect_s`: timeout for the coordinator's first message.
        `share_of_lease`: the silence that ends the connection, as a fraction of the heartbeat timeout.
        `now_s`: a clock that excludes local stalls (`ListeningClock`).
        `put` receives items in order. `has_room` returns when the inbox has space.
        """
        self.is_opened = False
        self.is_host_near = False
        self.fault: HelioError | None = None
        """The protocol violation or local error that closed the socket."""
        self.route = route
        self._connect_s = connect_s
        self._timeout_share = share_of_lease
        self._now_s = now_s
        self._put = put
        self._has_room = has_room
        self._frames = FrameAssembler(
            lambda content: max_payload_bytes(content, self._fragments), sink, before, cached_base
        )
        self._fragments: Sequence[Fragment] = ()
        # Send queue: text messages and transfers in order, then the close code.
        self._outgoing: asyncio.Queue[str | tuple[Iterator[bytes], asyncio.Event] | int] = asyncio.Queue()
        self._deadline = asyncio.timeout(connect_s)
        self._watching: list[asyncio.Task[None]] = []
        self._is_greeted = False
        self._is_backpressured = False
        self._timeout_s = _ADMISSION_S
        self._since_s: float | None = None
        # When the coordinator last sent anything, and whether it has responded to this island's hello.
        self._heard_s = now_s()
        self._has_spoken = False
        self._joined_s: float | None = None
        # The close reason. Once it is set, nothing more is received or sent.
        self._close_reason: str | None = None
        self._remedy: str | None = None
        self._is_silent = False
        self._is_to_first = False
        self._retry_after_s: float | None = None
        self._route_after_s: float | None = None

    async def run(self) -> ConnectionResult:
        """Open the socket and receive until it closes."""
        wire: CountingWebSocket | None = None
        try:
            async with self._deadline:
                wire = await open_web_socket(self.route)
                self.is_opened = True
                peer = wire.remote_address
                self.is_host_near = bool(peer) and is_near(self.route, peer[0])
                self._put(Connected())
                await self._run_tasks(wire)
        except Exception as error:
            if self._deadline.expired():
                self._close_reason = self._close_reason or f"no answer within {round(self._connect_s)} s"
            elif wire is None:
                self._close_reason, self._remedy = explain_connect_error(error, self.route)
                self._route_after_s = error.after_s if isinstance(error, UpgradeRefused) else None
            else:
                raise
        finally:
            self._close_reason = self._close_reason or "closed"
            if wire is not None:
                wire.transport.abort()
            while not self._outgoing.empty():
                self._release(self._outgoing.get_nowait())
        return ConnectionResult(
            why=self._close_reason,
            remedy=self._remedy,
            heard_s=self._heard_s if self._has_spoken else None,
            joined_s=self._joined_s,
            is_silent=self._is_silent,
            is_to_first=self._is_to_first,
            retry_after_s=self._retry_after_s,
            route_after_s=self._route_after_s,
        )

    def send(self, message: IslandMessage) -> None:
        if self._close_reason is None:
            self._is_greeted = self._is_greeted or message["kind"] == "hello"
            self._outgoing.put_nowait(json.dumps(message, allow_nan=False, separators=(",", ":")))

    async def transfer(self, frames: Iterator[bytes]) -> None:
        """Send frames. Returns when the last one is sent or the connection is lost."""
        if self._close_reason is None:
            sent = asyncio.Event()
            self._outgoing.put_nowait((frames, sent))
            await sent.wait()

    def end(self, why: str) -> None:
        """Abort the connection, or the connection attempt, immediately."""
        if self._close_reason is None:
            self._close_reason = why
            self._deadline.reschedule(asyncio.get_running_loop().time())

    def close(self) -> None:
        """Close gracefully. Queued messages get a short time to be sent."""
        if not self.is_opened:
            self.end("closed by this side")
        elif self._close_reason is None:
            self._close_reason = "closed by this side"
            self._outgoing.put_nowait(_CLOSE_NORMAL)
            self._deadline.reschedule(asyncio.get_running_loop().time() + CLOSE_TIMEOUT_S)

    @property
    def beginnings(self) -> tuple[PartialTransfer, ...]:
        """Partially received transfers, which the next connection can resume."""
        return self._frames.beginnings

    async def _run_tasks(self, wire: CountingWebSocket) -> None:
        async with asyncio.TaskGroup() as tasks:
            writing = tasks.create_task(self._write(wire))
            await self._read(wire, tasks)
            for task in (writing, *self._watching):
                task.cancel()

    async def _read(self, wire: CountingWebSocket, tasks: asyncio.TaskGroup) -> None:
        try:
            while True:
                data = await wire.recv()
                if self._close_reason is not None:
                    continue
                if isinstance(data, str):
                    item = self._on_message(data, wire, tasks)
                elif self._frames.skips_base(data):
                    # Heartbeats continue while a thread hashes the cached file.
                    self._is_backpressured = True
                    item = await asyncio.to_thread(self._on_frame, data)
                else:
                    item = self._on_frame(data)
                if item is not None:
                    self._put(item)
                    self._is_backpressured = True
                    await self._has_room()
                    self._is_backpressured = False
        except ConnectionClosed as closed:
            self._is_to_first = closed.rcvd is not None and closed.rcvd.code == _RELAY_IS_BACK
            self._close_reason = self._close_reason or _why_closed(closed)
        except HelioError as fault:
            # Later messages may depend on the corrupt transfer, so stop receiving.
            self.fault = fault
            self._close_reason = self._close_reason or str(fault)
            await wire.close(_CLOSE_POLICY)

    def _on_message(self, text: str, wire: CountingWebSocket, tasks: asyncio.TaskGroup) -> Incoming | None:
        message = read_coordinator_message(text)
        if message is None:
            return None
        if self._has_spoken or message["kind"] in ("admitted", "standing"):
            self._has_spoken = True
            self._heard_s = self._now_s()
        match message["kind"]:
            case "challenge":
                self._deadline.reschedule(None)
                self._heard_s = self._now_s()
                self._watch(wire, tasks)
            case "admitted":
                self._joined_s = self._now_s()
                self._timeout_s = min(_MAX_TIMEOUT_S, max(_MIN_TIMEOUT_S, message["leaseS"]))
                self._watch(wire, tasks)
            case "welcome":
                self._fragments = fragments_in(message["manifest"])
        return InboundMessage(message) if self._is_for_session(message) else None

    def _is_for_session(self, message: CoordinatorMessage) -> bool:
        """Whether to pass a message to the session.

        Heartbeats and retryable refusals are handled here, except the refusal that says the run still needs a
        model.
        """
        if message["kind"] != "refused" or is_final(message):
            return message["kind"] != "alive"
        self._retry_after_s = message.get("retryAfterS")
        self.end(message["what"])
        return message["code"] == MODEL_AWAITED

    def _on_frame(self, frame: bytes) -> Incoming | None:
        since_s = self._since_s = self._since_s or time.monotonic()
        transfer = self._frames.accept(frame)
        if transfer is None:
            return None
        self._since_s = None
        return Received(transfer.content, transfer.payload, since_s, transfer.hash)

    async def _write(self, wire: CountingWebSocket) -> None:
        with suppress(ConnectionClosed):
            while True:
                item = await self._outgoing.get()
                try:
                    if isinstance(item, str):
                        await wire.send(item)
                    elif isinstance(item, int):
                        await wire.close(item)
                    else:
                        for frame in item[0]:
                            await wire.send(frame)
                finally:
                    self._release(item)

    def _release(self, item: object) -> None:
        """Wake the task that waits for this transfer."""
        if isinstance(item, tuple):
            item[1].set()

    def _watch(self, wire: CountingWebSocket, tasks: asyncio.TaskGroup) -> None:
        """Start, or restart, sending and checking heartbeats at the rate that the timeout requires."""
        for task in self._watching:
            task.cancel()
        check_s = min(_HEARTBEAT_CHECK_S, self._timeout_s / 8)
        self._watching = [
            tasks.create_task(self._send_heartbeats(wire, 2 * check_s)),
            tasks.create_task(self._check_heartbeats(wire, check_s)),
        ]

    async def _send_heartbeats(self, wire: CountingWebSocket, every_s: float) -> None:
        """Send heartbeats. They bypass the send queue and are interleaved with the frames of a transfer."""
        with suppress(ConnectionClosed):
            while True:
                await asyncio.sleep(every_s)
                if self._is_greeted:
                    await wire.send('{"kind":"alive"}')

    async def _check_heartbeats(self, wire: CountingWebSocket, every_s: float) -> None:
        heard_bytes = wire.read_bytes
        while True:
            await asyncio.sleep(every_s)
            # Any received byte counts as a heartbeat, because one frame can take long on a slow link. The
            # timeout is suspended while backpressure pauses reading.
            if self._has_spoken and (wire.read_bytes != heard_bytes or self._is_backpressured):
                self._heard_s = self._now_s()
            heard_bytes = wire.read_bytes
            silent_s = self._now_s() - self._heard_s
            if silent_s > self._timeout_s * (self._timeout_share if self._has_spoken else 1):
                self._is_silent = self._close_reason is None
                self.end(f"no heartbeat for {round(silent_s)} s")


def _why_closed(closed: ConnectionClosed) -> str:
    if closed.rcvd is not None:
        return displayable(f"closed: {closed.rcvd.code} {closed.rcvd.reason}".rstrip())
    if closed.sent is not None:
        return f"closed by this side: {closed.sent.code} {closed.sent.reason}".rstrip()
    return "the connection dropped"
