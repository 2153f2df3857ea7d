"""The connection against a coordinator that replays `src/exchange/protocol/vectors/session*.jsonl`."""

import asyncio
import json
from typing import Any

import pytest

from heliotrope.connection import Connected, CoordinatorConnection, InboundMessage, Lost, Received
from heliotrope.protocol.frames import FrameAssembler, Transfer
from heliotrope.protocol.messages import read_coordinator_message
from tests.connection.coordinators import Peer, coordinator, within_time
from tests.protocol.vectors import Line, session


def connections_of(name: str) -> list[list[Line]]:
    """The recorded lines of each connection, without heartbeats."""
    connections: list[list[Line]] = [[]]
    for line in session(name):
        if line is None:
            connections.append([])
        elif line.data != '{"kind":"alive"}':
            connections[-1].append(line)
    return connections


def contribution_of(connections: list[list[Line]]) -> Transfer | None:
    """The update that the recorded island uploaded, possibly over several connections."""
    assembler = FrameAssembler(lambda _: 2**30)
    for lines in connections:
        for line in lines:
            whole = (
                assembler.accept(line.data)
                if line.side == "island" and isinstance(line.data, bytes)
                else None
            )
            if whole is not None:
                return whole
        assembler = FrameAssembler(lambda _: 2**30, before=assembler.beginnings)
    return None


@pytest.mark.parametrize("name", ["session", "session-resumed", "session-away", "session-refused"])
@within_time
async def test_replays_a_recorded_session(name: str) -> None:
    connections = connections_of(name)
    contribution = contribution_of(connections)
    left = list(connections)

    async def play(peer: Peer) -> None:
        for line in left.pop(0):
            if line.side == "coordinator":
                await peer.socket.send(line.data)
            else:
                heard = await peer.hear()
                assert heard == (line.data if isinstance(line.data, bytes) else json.loads(line.data))
        # The recorded connection broke here.
        await peer.socket.close(1012)

    async with (
        coordinator(play) as route,
        CoordinatorConnection([route], reconnect_timeout_s=10, log=lambda _: None) as connection,
    ):
        assembler = FrameAssembler(lambda _: 2**30)
        for lines in connections:
            assert isinstance(await connection.next(5), Connected)
            transfers: list[asyncio.Task[None]] = []
            assembler = FrameAssembler(lambda _: 2**30, before=assembler.beginnings)
            has_bytes = 0
            for line in lines:
                if line.side == "coordinator" and isinstance(line.data, bytes):
                    whole = assembler.accept(line.data)
                    if whole is not None:
                        item = await connection.next(5)
                        assert isinstance(item, Received)
                        assert (item.content, item.payload) == (whole.content, whole.payload)
                elif line.side == "coordinator":
                    message: Any = read_coordinator_message(str(line.data))
                    assert await connection.next(5) == InboundMessage(message)
                    if message["kind"] == "welcome" and message["beginnings"]:
                        has_bytes = message["beginnings"][0]["bytes"]
                elif isinstance(line.data, str):
                    said = json.loads(line.data)
                    if said["kind"] == "resume":
                        assert connection.beginnings == said["beginnings"]
                    connection.send(said)
                elif not transfers:
                    assert contribution is not None
                    payload = contribution.payload
                    assert isinstance(payload, memoryview)
                    transfers.append(
                        asyncio.create_task(
                            connection.transfer(contribution.content, payload, contribution.hash, has_bytes)
                        )
                    )
            assert isinstance(await connection.next(5), Lost)
            await asyncio.gather(*transfers)
    assert left == []
