"""Transfers over connections that break, stall or deliver corrupt data."""

import asyncio
import json
from pathlib import Path

import pytest

from heliotrope.connection import Received
from heliotrope.protocol.frames import Content
from heliotrope.protocol.hashes import PIECE_BYTES, content_hash
from tests.connection.coordinators import (
    Island,
    Peer,
    at,
    coordinator,
    listening,
    pass_on,
    within_time,
)

GLOBAL: Content = {"kind": "global", "fragment": 0, "version": 0, "runStep": 0}
CONTRIBUTION: Content = {
    "kind": "contribution",
    "fragment": 0,
    "version": 0,
    "round": 1,
    "steps": 5,
    "tokens": 50,
    "form": "parameters",
    "codec": "f32",
    "signature": "A" * 86,
}
LONG = bytes(range(256)) * (5 * PIECE_BYTES // 512)


def merged(version: int) -> Content:
    return {
        "kind": "merged",
        "fragment": 0,
        "version": version,
        "runStep": 5,
        "form": "parameters",
        "codec": "f32",
    }


class TestDownloads:
    @within_time
    async def test_resumes_after_a_break_in_the_middle_of_a_frame(self) -> None:
        begun: list[int] = []

        async def sends(peer: Peer) -> None:
            resume = await peer.admit()
            await peer.welcome(elements=len(LONG) // 4)
            begun.append(next((each["bytes"] for each in resume["beginnings"]), 0))
            await peer.send({"kind": "preparation"}, b"{}")
            await peer.send(GLOBAL, LONG, begun[-1])
            await peer.stay()

        async with coordinator(sends) as route:
            cuts = [1.5 * PIECE_BYTES]

            async def breaks(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                behind = await asyncio.open_connection("127.0.0.1", int(str(route).split(":")[1]))
                most_bytes = cuts.pop() if cuts else float("inf")
                await asyncio.gather(pass_on(reader, behind[1]), pass_on(behind[0], writer, most_bytes))

            async with listening(breaks) as port, Island(at(port)) as attic:
                received = await attic.until("global")
        assert isinstance(received, Received)
        assert isinstance(received.payload, memoryview)
        assert received.payload.tobytes() == LONG
        assert begun == [0, PIECE_BYTES]

    @within_time
    async def test_base_weights_go_to_a_file_and_are_downloaded_once(self) -> None:
        begun: list[int] = []

        async def sends(peer: Peer) -> None:
            resume = await peer.admit()
            begun.append(next((each["bytes"] for each in resume["beginnings"]), 0))
            await peer.send({"kind": "base"}, LONG, begun[-1])
            if len(begun) == 1:
                await peer.socket.close(1012)
            await peer.stay()

        async with coordinator(sends) as route, Island(route) as attic:
            files = []
            for times in (1, 2):
                received = await attic.until("base", times)
                assert isinstance(received, Received)
                assert isinstance(received.payload, Path)
                assert received.payload.read_bytes() == LONG
                files.append(received.payload)
        assert begun == [0, len(LONG)]
        assert files[0] == files[1]
        assert not files[0].exists()

    @within_time
    async def test_nothing_is_delivered_after_a_corrupt_transfer(self) -> None:
        """A later delta depends on the corrupt version, so it must not be delivered."""
        connections = 0

        async def sends(peer: Peer) -> None:
            nonlocal connections
            connections += 1
            if connections > 1:
                return await peer.stay()
            await peer.admit()
            await peer.welcome()
            await peer.send(merged(1), bytes(8))
            await peer.send(merged(2), bytes(8), hash="ab" * 32)
            await peer.send(merged(3), bytes(8))
            await peer.say("pull", fragment=0, version=3)
            await peer.stay()

        async with coordinator(sends) as route, Island(route) as attic:
            await attic.until("lost")
        assert attic.kinds == ["connected", "challenge", "admitted", "welcome", "merged", "lost"]

    @pytest.mark.parametrize(
        ("content", "total_bytes"),
        [(GLOBAL, 2**21), ({**GLOBAL, "fragment": 1}, 8), ({"kind": "preparation"}, 2**28 + 1)],
    )
    @within_time
    async def test_size_is_limited_by_the_manifest(self, content: Content, total_bytes: int) -> None:
        async def announces(peer: Peer) -> None:
            await peer.admit()
            await peer.welcome(elements=2)
            header = {"content": content, "totalBytes": total_bytes, "offset": 0, "hash": "ab" * 32}
            text = json.dumps(header).encode()
            await peer.socket.send(
                b"HELI\2\0\0\0" + len(text).to_bytes(4, "little") + text + bytes(PIECE_BYTES)
            )
            await peer.stay()

        async with coordinator(announces) as route, Island(route) as attic:
            await attic.until("lost")
            await attic.until("connected", 2)
            assert f"it announces {total_bytes} bytes" in attic.sentences[0]


class TestUploads:
    @pytest.mark.parametrize(
        ("claimed_bytes", "offsets"),
        [
            (0, [0, PIECE_BYTES, 2 * PIECE_BYTES]),
            (PIECE_BYTES, [PIECE_BYTES, 2 * PIECE_BYTES]),
            (len(LONG), [len(LONG)]),
            # An impossible resume offset.
            (7, [0, PIECE_BYTES, 2 * PIECE_BYTES]),
            (2**40, [0, PIECE_BYTES, 2 * PIECE_BYTES]),
        ],
    )
    @within_time
    async def test_resumes_from_the_coordinators_offset(self, claimed_bytes: int, offsets: list[int]) -> None:
        came: asyncio.Queue[int] = asyncio.Queue()

        async def takes(peer: Peer) -> None:
            await peer.admit()
            while True:
                frame = await peer.hear()
                header = json.loads(frame[12 : 12 + int.from_bytes(frame[8:12], "little")])
                came.put_nowait(header["offset"])

        async with coordinator(takes) as route, Island(route) as attic:
            await attic.until("admitted")
            await attic.connection.transfer(CONTRIBUTION, LONG, content_hash(LONG), claimed_bytes)
            assert [await came.get() for _ in offsets] == offsets
            assert came.empty()

    @within_time
    async def test_interleaves_heartbeats_and_ends_with_the_connection(self) -> None:
        """A slow reader still receives heartbeats, and a dead one does not block the island."""
        alive = asyncio.Event()

        async def reads_slowly(peer: Peer) -> None:
            await peer.admit(lease_s=2)
            while True:
                data = await peer.socket.recv()
                await peer.say("alive")
                if isinstance(data, str):
                    alive.set()
                await asyncio.sleep(0.05)

        payload = bytes(200 * PIECE_BYTES)
        async with coordinator(reads_slowly) as route, Island(route) as attic:
            await attic.until("admitted")
            sending = asyncio.create_task(attic.connection.transfer(CONTRIBUTION, payload, "ab" * 32))
            alive.clear()
            await alive.wait()
            assert not sending.done()
            attic.connection.close()
            await sending
