"""Slice owners on a connection without slices, as through a relay, and their HTTP requests."""

from __future__ import annotations

import asyncio
import hashlib
import os
import pickle
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from heliotrope.codecs.numbers import join_numbers
from heliotrope.connection import Download, Received
from heliotrope.connection.route_search import Route
from heliotrope.connection.slice_client import RequestFailure
from heliotrope.connection.web_socket import is_near
from heliotrope.errors import HelioError
from heliotrope.exchange import FragmentExchange
from heliotrope.island import slice_requests
from heliotrope.island.background import Background
from heliotrope.island.calls import OwnerCall, OwnerResult
from heliotrope.island.clocks import Outer
from heliotrope.island.downloader import Downloader
from heliotrope.island.global_model import GlobalModel
from heliotrope.island.outbox import Outgoing
from heliotrope.island.owners import answer
from heliotrope.island.partition import partition_of
from heliotrope.island.slice_owner import SliceOwner
from heliotrope.island.sliced_upload import SlicedUpload
from heliotrope.island.state import Contribute, Global
from heliotrope.island.uploader import Uploader
from heliotrope.protocol.hashes import content_hash
from heliotrope.protocol.identity import load_or_create_identity
from heliotrope.protocol.manifest import Fragment, Tensor

SLICE = 2**18
ELEMENTS = 3 * SLICE + 1_001
LAYOUT = (Fragment(ELEMENTS, (Tensor("weight", (ELEMENTS,), "other", 0, 0),)),)
FIRST = np.random.default_rng(0).standard_normal(ELEMENTS, np.float32)
JOINED = Global(0, 0, 0, 10, 0)


def outer_with(codec: str) -> Outer:
    return Outer(10, 1, 0, 30, 0, 0, False, False, False, "present", codec, True)


class Island:
    """Two owners, the second behind the pickled calls that travel between ranks."""

    def __init__(self, codec: str, base_url: str = "") -> None:
        self.outer = outer_with(codec)
        self.partition = partition_of(LAYOUT, self.outer, SLICE, 2)
        self.arrays: list[np.ndarray] = []
        self.model, self.second = GlobalModel(self._array), SliceOwner(1, self._array)
        self.background = Background(lambda: None)
        self.events: list[Any] = []
        self.connection: Any = SimpleNamespace(
            base_url=base_url,
            route=Route("", None),
            wake=lambda: None,
            send=self.events.append,
            abandon=self.events.append,
            end_download=lambda _, size_bytes, __: self.events.append(size_bytes),
        )

    async def begin(self) -> None:
        await self.model.begin(LAYOUT, self.outer, self.partition, self._remote)
        self.downloader = Downloader(self.connection, self.model.owners, self.background)

    async def receive(self, item: Received | Download, content: Global) -> bool:
        self.downloader.start(item, content, self.model.begin_version)
        while self.downloader.is_busy:
            self.background.check()
            await asyncio.sleep(0.002)
        return self.downloader.take() is not None

    def _array(self, size: int) -> np.ndarray:
        self.arrays.append(np.zeros(size, np.float32))
        return self.arrays[-1]

    def _remote(self, rank: int, method: str, arguments: tuple[Any, ...]) -> asyncio.Future[Any]:
        loop = asyncio.get_running_loop()
        result = loop.create_future()

        def resolve(reply: OwnerResult) -> None:
            if not result.done():
                result.set_exception(reply.error) if reply.error else result.set_result(reply.value)

        call = pickle.loads(pickle.dumps(OwnerCall(0, rank, method, arguments)))
        answer(self.second, call, lambda reply: loop.call_soon_threadsafe(resolve, reply))
        return result


@pytest.mark.parametrize(("codec", "preferred"), [("int4", None), ("sign", None), ("int4", "bf16")])
def test_frames_have_the_bytes_of_whole_fragments(codec: str, preferred: str | None, tmp_path: Path) -> None:
    async def exchange() -> None:
        island, whole = Island(codec), FragmentExchange(LAYOUT, preferred or codec, 0, [FIRST])
        await island.begin()
        await island.receive(Received({}, FIRST.data.cast("B"), 0), JOINED)
        await island.model.store_whole(JOINED, resets=True)
        uploads: asyncio.Queue[Outgoing] = asyncio.Queue()

        async def read(*_: Any) -> None:
            for part in island.partition.slices[0]:
                owner = island.second if part.owner else island.model.owners.first
                owner.snapshots[0][part.in_owner] = own[part.start : part.stop]

        identity = load_or_create_identity(tmp_path / "key")
        trainer: Any = SimpleNamespace(read=read)
        uploader = Uploader(trainer, identity, island.background, lambda update, _: uploads.put(update))
        uploader.begin("run", LAYOUT, island.model.owners, False, island.connection)
        uploader.welcomed({"manifest": {"thriftyCodecs": ["bf16"]}, "beginnings": []})
        for round_ in (1, 2, 3):
            own = FIRST * np.float32(0.9**round_)
            with uploader.answering({"fragment": 0, "thin": {"codec": preferred}}):
                await uploader.contribute(Contribute(0, round_ - 1, round_, 10, 10, False), 0)
            expected, update = whole.contribute(0, own, round_), await uploads.get()
            assert (update.content["codec"], bytes(update.payload)) == (
                expected.codec,
                bytes(expected.payload),
            )

            merged = Global(0, round_, 0, 10, round_, "update", expected.codec)
            await island.receive(Received({}, memoryview(expected.payload), 0), merged)
            await island.model.decode(merged)
            await island.model.applied(0)
            await island.model.rebase(0, round_)
            assert await island.model.hash_of(0) == content_hash(
                whole.receive(0, round_, expected, round_).data
            )
            whole.rebase(0, round_)
        assert sum(array.size for array in island.arrays) == 4 * ELEMENTS
        assert {"kind": "encoding", "fragment": 0} in island.events

    asyncio.run(exchange())


@pytest.mark.parametrize(("codec", "second"), [("int4", "int4"), ("f32", "f32"), ("int4", "bf16")])
def test_an_update_reuses_the_memory_of_payloads_of_its_size(codec: str, second: str) -> None:
    outer, owner = outer_with(codec), SliceOwner()
    partition = partition_of(LAYOUT, outer, SLICE, 1)
    owner.begin(LAYOUT, outer, partition)
    whole = FragmentExchange(LAYOUT, second, 0, [np.zeros_like(FIRST)])
    parts = partition.slices[0]
    try:
        for name, own in ((codec, FIRST), (second, FIRST[::-1])):
            earlier = dict(owner._updates[0].payloads) if owner._updates else {}
            owner.snapshots[0][...] = own
            owner.begin_update(0, 1, name)
            for part in parts:
                owner.encode(part, 0, None, False).result()
        payloads = [owner.take_payload(part) for part in parts]
    finally:
        owner.close()
    for part, payload in zip(parts, payloads, strict=True):
        assert (payload is earlier[part.number]) == (codec == second)
    joined = join_numbers(second, payloads, [part.elements for part in parts])
    assert joined.tobytes() == bytes(whole.contribute(0, FIRST[::-1].copy(), 1).payload)


class Bucket(ThreadingHTTPServer):
    """Serves the slices of `FIRST`. Those in `faults` are corrupt, or get this status."""

    faults: dict[int, int | None]


class Objects(BaseHTTPRequestHandler):
    server: Bucket

    def do_GET(self) -> None:
        number = int(self.path.rpartition("/")[2])
        body = FIRST[number * SLICE : (number + 1) * SLICE].tobytes()
        self.send_response(self.server.faults.get(number) or 200)
        self.end_headers()
        self.wfile.write(body[::-1] if number in self.server.faults else body)

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bucket]:
    monkeypatch.setattr(slice_requests, "_RETRY_WAITS_S", (0.05, 0.05))
    with Bucket(("127.0.0.1", 0), Objects) as server:
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def download_of(numbers: tuple[int, ...] = (2, 0, 3, 1), origin: str = "") -> Download:
    download = Download(0, {"kind": "global", "fragment": 0, "version": 0, "runStep": 0})
    for number in numbers:
        hash_ = hashlib.sha256(FIRST[number * SLICE : (number + 1) * SLICE]).hexdigest()
        download.slices.put_nowait({"slice": number, "url": f"{origin}/objects/{number}", "hash": hash_})
    return download


def test_a_download_that_failed_keeps_its_slices_but_is_never_used(bucket: Bucket) -> None:
    async def download() -> None:
        island = Island("int4", f"http://127.0.0.1:{bucket.server_port}")
        await island.begin()
        bucket.faults = {1: None}
        assert not await island.receive(download_of(), JOINED)
        assert "does not match its hash" in island.events.pop()
        bucket.faults = {}
        assert await island.receive(download_of(), JOINED)
        assert 4 * SLICE <= island.events.pop() < 4 * ELEMENTS
        await island.model.store_whole(JOINED, resets=True)
        assert await island.model.hash_of(0) == content_hash(FIRST.data)

        bucket.faults = {3: 404}
        for _ in range(4):
            assert not await island.receive(download_of(), JOINED)
        with pytest.raises(HelioError, match=r"cannot be downloaded from http://127.0.0.1:\d+: HTTP 404"):
            await island.receive(download_of(), JOINED)

    asyncio.run(download())


@pytest.mark.parametrize("status", [400, 403])
def test_a_download_reconnects_for_new_urls_when_they_expire(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch, status: int
) -> None:
    # The test would time out in a wait before another attempt at the same URL.
    monkeypatch.setattr(slice_requests, "_RETRY_WAITS_S", (1e6,))

    async def download() -> None:
        island, bucket.faults = Island("int4", f"http://127.0.0.1:{bucket.server_port}"), {3: status}
        await island.begin()
        for _ in range(4):
            assert not await island.receive(download_of(), JOINED)
        with pytest.raises(HelioError, match=f"HTTP {status}") as refused:
            await island.receive(download_of(), JOINED)
        assert "credentials for the bucket" in refused.value.remedy

    asyncio.run(asyncio.wait_for(download(), 60))


@pytest.mark.parametrize("status", [400, 403])
def test_an_upload_asks_for_new_urls_when_they_expire(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    monkeypatch.setattr(slice_requests, "_RETRY_WAITS_S", (0.0,))
    kinds: list[str] = []
    paths: list[str] = []

    def send(message: Any) -> None:
        kinds.append(message["kind"])
        if message["kind"] == "upload-begin":
            upload.offered({"urls": [f"https://bucket.example/{len(kinds)}"]})

    async def put(_owner: int, _method: str, _part: Any, location: Any) -> RequestFailure | None:
        paths.append(location.path)
        return RequestFailure(status, "expired") if location.path == "/1" else None

    async def run() -> None:
        encoded.append(asyncio.get_running_loop().create_future())
        encoded[0].set_result(SimpleNamespace(hash="0" * 64))
        await upload.send(lambda _: "signature")

    encoded: list[asyncio.Future[Any]] = []
    route = SimpleNamespace(fingerprint=None)
    connection: Any = SimpleNamespace(send=send, base_url="", route=route, reconnect=kinds.append)
    partition = partition_of(LAYOUT, outer_with("int4"), 4 * SLICE, 1)
    owners: Any = SimpleNamespace(partition=partition, call=put, tell=lambda *_: None)
    requests = slice_requests.SliceRequests(connection, owners, "put")
    upload = SlicedUpload(connection, owners, requests, {"fragment": 0}, encoded)
    asyncio.run(run())
    assert (paths, kinds) == (["/1", "/2"], ["upload-begin", "upload-begin", "upload-slice", "upload-end"])


@pytest.mark.parametrize("is_host_near", [True, False])
def test_only_a_near_host_may_name_a_bucket_without_tls(bucket: Bucket, is_host_near: bool) -> None:
    async def download() -> None:
        island, bucket.faults = Island("int4"), {}
        island.connection.is_host_near = is_host_near
        await island.begin()
        announced = download_of(origin=f"http://127.0.0.1:{bucket.server_port}")
        assert await island.receive(announced, JOINED) == is_host_near
        assert ("must use TLS" in str(island.events[-1])) != is_host_near

    asyncio.run(download())


def test_a_host_is_near_at_a_private_address_without_a_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    route = Route("wss://host.example/v1/run", None)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    assert all(is_near(route, address) for address in ("127.0.0.1", "10.1.2.3", "fd00::1"))
    assert not any(is_near(route, address) for address in ("8.8.8.8", "::ffff:8.8.8.8"))
    monkeypatch.setenv("https_proxy", "http://10.1.2.3:3128")
    assert not is_near(route, "10.1.2.3")


def test_a_slice_that_is_announced_twice_is_refused(bucket: Bucket) -> None:
    async def download() -> None:
        island, bucket.faults = Island("int4", f"http://127.0.0.1:{bucket.server_port}"), {}
        await island.begin()
        await island.receive(download_of((0, 1, 2, 2)), JOINED)

    with pytest.raises(HelioError, match="announced slice 2 twice"):
        asyncio.run(download())


@pytest.mark.parametrize(("codec", "slice_elements"), [("int4", 1_024), ("top-1/8+int4", SLICE)])
def test_slices_that_the_run_cannot_have_are_refused(codec: str, slice_elements: int) -> None:
    with pytest.raises(HelioError, match="asked for slices"):
        partition_of(LAYOUT, outer_with(codec), slice_elements, 2)
