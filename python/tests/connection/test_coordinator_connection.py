"""The guarantees that the connection gives to the session."""

import asyncio
import json
import time
from itertools import pairwise

from websockets.exceptions import ConnectionClosed

from heliotrope.connection import Connected, CoordinatorConnection, InboundMessage, Lost
from tests.connection.coordinators import HELLO, Island, Peer, coordinator, joins, within_time


@within_time
async def test_close_flushes_queued_messages() -> None:
    heard: list[object] = []

    async def listens(peer: Peer) -> None:
        await peer.admit()
        heard.append(await peer.hear())

    async with coordinator(listens) as route:
        async with Island(route) as attic:
            await attic.until("admitted")
            attic.connection.send({"kind": "leaving", "reason": "stopped by its owner"})
        assert [await attic.connection.next(1) for _ in range(2)] == [Lost(), None]
    assert heard == [{"kind": "leaving", "reason": "stopped by its owner"}]


@within_time
async def test_a_reply_uses_the_socket_of_its_request() -> None:
    """During a long step, the session reads nothing while one connection closes and the next opens."""
    heard: dict[int, list[object]] = {}
    asked: list[asyncio.Event] = [asyncio.Event(), asyncio.Event()]

    async def asks(peer: Peer) -> None:
        number = len(heard)
        heard[number] = []
        await peer.say("challenge", protocol=7, oldest=7, nonce=str(number) * 32)
        asked[number].set()
        if number == 0:
            return
        heard[number].append(await peer.hear())

    async with (
        coordinator(asks) as route,
        CoordinatorConnection([route], reconnect_timeout_s=20, log=lambda _: None) as connection,
    ):
        for event in asked:
            await event.wait()
        await asyncio.sleep(0.2)
        while (item := await connection.next(0.2)) != "timeout":
            if isinstance(item, InboundMessage) and item.message["kind"] == "challenge":
                connection.send({"kind": "leaving", "reason": item.message["nonce"]})
        assert heard == {0: [], 1: [{"kind": "leaving", "reason": "1" * 32}]}


@within_time
async def test_wake_ends_a_wait() -> None:
    async with coordinator(Peer.stay) as route, Island(route) as attic:
        await attic.until("connected")
        asyncio.get_running_loop().call_later(0.1, attic.connection.wake)
        # Unless it is woken, this outlasts the test's time limit.
        assert await attic.connection.next(86_400) == "timeout"


@within_time
async def test_sleep_disconnects_and_awaken_reconnects() -> None:
    connections = 0

    async def counts(peer: Peer) -> None:
        nonlocal connections
        connections += 1
        await joins(peer)

    async with coordinator(counts) as route, Island(route) as attic:
        await attic.until("welcome")
        attic.connection.sleep()
        await attic.until("lost")
        assert await attic.connection.next(1) == "timeout"
        assert connections == 1
        attic.connection.awaken()
        await attic.until("welcome", 2)
        # The disconnect was deliberate, so no error is logged.
        assert attic.sentences == ["reconnected"]


@within_time
async def test_can_be_closed_while_asleep_or_connecting() -> None:
    async with coordinator(joins) as route:
        connection = CoordinatorConnection([route], reconnect_timeout_s=20, log=lambda _: None)
        connection.close()
        await connection.wait_closed()
        async with Island(route) as attic:
            attic.connection.sleep()


@within_time
async def test_applies_backpressure_when_the_session_does_not_read() -> None:
    """The heartbeat timeout is also suspended while the island is not reading."""
    sent = 0

    async def floods(peer: Peer) -> None:
        nonlocal sent
        await peer.admit(lease_s=1)
        filler = "x" * 2_000
        while True:
            await peer.say(
                "standing", state=filler[:32], reason="new", next={"what": filler, "atS": None}, fix=None
            )
            sent += 1

    async with coordinator(floods) as route, Island(route) as attic:
        await attic.until("admitted")
        # The island accepts what fits in the socket buffers, plus 256 items in the inbox.
        before = -1
        while sent > before:
            before = sent
            await asyncio.sleep(0.5)
        # Longer than the lease.
        await asyncio.sleep(1.5)
        await attic.until("standing", 1_000)
        assert attic.kinds.count("lost") == 0


@within_time
async def test_heartbeats_keep_the_lease() -> None:
    at_s: list[float] = []

    async def listens(peer: Peer) -> None:
        await peer.admit(lease_s=1)
        try:
            while True:
                assert json.loads(await peer.socket.recv()) == {"kind": "alive"}
                at_s.append(time.monotonic())
                await peer.say("alive")
        except ConnectionClosed:
            pass

    async with coordinator(listens) as route, Island(route) as attic:
        await attic.until("admitted")
        # Longer than the lease, so this passes only if both sides send heartbeats.
        assert await attic.connection.next(2.5) == "timeout"
    assert max(later - earlier for earlier, later in pairwise(at_s)) < 1


@within_time
async def test_sends_nothing_until_the_session_has_seen_the_connection() -> None:
    heard: list[object] = []

    async def listens(peer: Peer) -> None:
        await peer.challenge()
        heard.append(await peer.hear())

    async with (
        coordinator(listens) as route,
        CoordinatorConnection([route], reconnect_timeout_s=20, log=lambda _: None) as connection,
    ):
        await asyncio.sleep(0.2)
        connection.send({"kind": "leaving", "reason": "too early"})
        assert await connection.next(1) == Connected()
        connection.send(HELLO)
        await asyncio.sleep(0.2)
    assert heard == [{"kind": "hello"}]
