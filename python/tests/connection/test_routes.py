"""Failing routes, over real sockets. Only a refusal from the coordinator itself is final."""

import asyncio
import itertools
import ssl
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from heliotrope.connection import CoordinatorConnection, InboundMessage, Route, routes_of
from heliotrope.errors import HelioError
from heliotrope.protocol.invitation import read_link
from tests.connection.coordinators import (
    Island,
    Peer,
    answers,
    answers_nothing,
    at,
    certificate,
    coordinator,
    joins,
    listening,
    pass_on,
    within_time,
)


@pytest.fixture(autouse=True)
def _no_proxy_of_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy", "ws_proxy", "wss_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


def test_a_link_gives_one_route_per_address() -> None:
    link = read_link(
        f"https://10.0.0.7:7420/join/demo#at=%5Bfd00%3A%3A7%5D%3A1&fingerprint={'ab' * 32}&invitation=none"
    )
    assert routes_of(link) == (
        Route("wss://10.0.0.7:7420/v1/runs/demo/island", "ab" * 32),
        Route("wss://[fd00::7]:1/v1/runs/demo/island", "ab" * 32),
    )
    assert [str(route) for route in routes_of(link)] == ["10.0.0.7:7420", "[fd00::7]:1"]


class TestFailover:
    @within_time
    async def test_after_a_closed_port_and_an_invalid_address(self) -> None:
        async with listening(answers_nothing) as dead:
            pass
        async with coordinator(joins) as route, Island(at(dead), Route("ws://:x/"), route) as attic:
            await attic.until("welcome")
            assert attic.sentences[0] == f"127.0.0.1:{dead}: Connection refused; retrying."
            assert "the address is invalid" in attic.sentences[1]
            assert attic.sentences[2:] == [f"connected via {route}"]

    @within_time
    async def test_when_the_first_route_accepts_and_never_responds(self) -> None:
        async with (
            listening(answers_nothing) as silent,
            coordinator(joins) as route,
            Island(at(silent), route) as attic,
        ):
            await attic.until("welcome")
            assert attic.sentences[0].endswith("no answer within 5 s; retrying.")

    @within_time
    async def test_returns_to_the_relay_when_it_is_back(self) -> None:
        is_back = False

        async def relays(peer: Peer) -> None:
            await (joins(peer) if is_back else peer.socket.close(1013, "no coordinator"))

        async def calls_back(peer: Peer) -> None:
            nonlocal is_back
            is_back = True
            await peer.admit()
            await peer.welcome()
            await peer.socket.close(4001, "its relay is back")

        async with (
            coordinator(relays) as relay,
            coordinator(calls_back) as direct,
            Island(relay, direct) as attic,
        ):
            await attic.until("welcome", 2)
            assert attic.connection.route == relay
            assert attic.sentences[1:] == [
                f"connected via {direct}",
                "the relay is back; reconnecting through it",
                "reconnected",
            ]

    @within_time
    async def test_happens_before_the_lease_expires(self, monkeypatch: pytest.MonkeyPatch) -> None:
        # Each reading advances the clock, so the measured silence does not depend on the machine's speed.
        clock_s = itertools.count(step=0.4)
        monkeypatch.setattr(CoordinatorConnection, "_now_s", lambda _: next(clock_s))

        async def falls_silent(peer: Peer) -> None:
            await peer.admit(lease_s=4)
            await peer.welcome()
            await peer.socket.wait_closed()

        async with (
            coordinator(falls_silent) as first,
            coordinator(joins) as second,
            Island(first, second) as attic,
        ):
            await attic.until("welcome", 2)
            assert attic.sentences[0].startswith("connection lost (no heartbeat for 3 s")

    @within_time
    async def test_after_a_certificate_mismatch_without_sending_data(self, tmp_path: Path) -> None:
        (theirs, _), (ours, fingerprint) = certificate(tmp_path, "theirs"), certificate(tmp_path, "ours")
        heard: list[object] = []

        async def listens(peer: Peer) -> None:
            heard.append(peer.socket.request)

        async with (
            coordinator(listens, theirs) as thief,
            coordinator(joins, ours) as route,
            Island(*(replace(each, fingerprint=fingerprint) for each in (thief, route))) as attic,
        ):
            await attic.until("welcome")
            assert "its certificate is not the one that the invitation names" in attic.sentences[0]
        assert heard == []


class TestReconnect:
    @within_time
    async def test_honors_retry_after(self) -> None:
        at_s: list[float] = []

        async def is_full(peer: Peer) -> None:
            at_s.append(time.monotonic())
            if len(at_s) > 1:
                return await joins(peer)
            await peer.challenge()
            await peer.hear()
            await peer.say(
                "refused", code="HELIO-4003", what="The run is full.", remedy="Wait.", retryAfterS=1
            )

        # The coordinator responds, so the reconnect timeout does not apply.
        async with coordinator(is_full) as route, Island(route, reconnect_timeout_s=0) as attic:
            await attic.until("welcome")
            assert at_s[1] - at_s[0] >= 1
            assert "refused" not in attic.kinds
            assert attic.sentences == ["The run is full. Retrying in 1 s"]

    @within_time
    async def test_not_after_a_final_message(self) -> None:
        connections = 0

        async def bans(peer: Peer) -> None:
            nonlocal connections
            connections += 1
            await peer.challenge()
            await peer.hear()
            await peer.say("refused", code="HELIO-4005", what="Banned.", remedy="Ask the host.")

        async with coordinator(bans) as route, Island(route) as attic:
            told = await attic.until("refused")
            assert isinstance(told, InboundMessage)
            await attic.until("lost")
            assert await attic.connection.next(0.5) == "timeout"
        assert connections == 1

    @within_time
    async def test_after_errors_that_are_not_from_the_coordinator(self) -> None:
        left = [
            "HTTP/1.1 502 Bad Gateway\nContent-Length: 0\n\n",
            "HTTP/1.1 404 Not Found\nContent-Length: 0\n\n",
            "<html>\n\n",
        ]
        async with coordinator(joins) as route:
            port = int(str(route).split(":")[1])

            async def proxy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                if left:
                    return await answers(left.pop(0))(reader, writer)
                behind = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(pass_on(reader, behind[1]), pass_on(behind[0], writer))

            async with listening(proxy) as front, Island(at(front)) as attic:
                await attic.until("welcome")
                assert [sentence.split(": ")[1].split(";")[0] for sentence in attic.sentences] == [
                    "HTTP 502",
                    "HTTP 404",
                    "the connection was closed without an answer",
                ]


@within_time
async def test_a_redirect_is_not_followed() -> None:
    connections: list[str] = []

    async def elsewhere(peer: Peer) -> None:
        connections.append("elsewhere")

    async with coordinator(elsewhere) as other:
        moved = f"HTTP/1.1 302 Found\nLocation: {other.url}\nContent-Length: 0\n\n"
        async with listening(answers(moved)) as front, Island(at(front), reconnect_timeout_s=0) as attic:
            with pytest.raises(HelioError, match="HTTP 302"):
                await attic.until("welcome")
    assert connections == []


class TestFatalErrors:
    @within_time
    async def test_the_reconnect_timeout_lists_the_routes_tried(self) -> None:
        gone = answers("HTTP/1.1 503 No\nContent-Length: 0\n\n")
        async with (
            listening(answers_nothing) as silent,
            listening(gone) as bad,
            Island(at(silent), at(bad), reconnect_timeout_s=1) as attic,
        ):
            with pytest.raises(HelioError) as ended:
                await attic.until("welcome")
        assert ended.value.code == "HELIO-4002"
        tried = f"127.0.0.1:{silent} (no answer within 3 s); 127.0.0.1:{bad} (HTTP 503)"
        assert ended.value.what == f"No coordinator answers at {tried}."

    @pytest.mark.parametrize(
        ("is_secure", "change", "why", "remedy"),
        [
            (True, lambda own: replace(own, fingerprint="ab" * 32), "is not the one that", "was replaced"),
            (True, lambda own: own, "the link has no fingerprint", "Copy the whole invitation link"),
            (
                True,
                lambda own: replace(own, url=own.url.replace("wss", "ws")),
                "closed without an answer",
                "may begin with https:",
            ),
            (
                False,
                lambda own: replace(own, url=own.url.replace("ws", "wss")),
                "closed before the TLS handshake",
                "may begin with http:",
            ),
        ],
        ids=["another certificate", "one nobody vouches for", "it encrypts", "it does not encrypt"],
    )
    @within_time
    async def test_tls_errors_have_a_remedy(
        self, tmp_path: Path, is_secure: bool, change: Callable[[Route], Route], why: str, remedy: str
    ) -> None:
        tls: ssl.SSLContext | None = certificate(tmp_path, "own")[0] if is_secure else None
        async with coordinator(joins, tls) as route, Island(change(route), reconnect_timeout_s=0) as attic:
            with pytest.raises(HelioError) as ended:
                await attic.until("welcome")
        assert why in ended.value.what
        assert remedy in ended.value.remedy

    @within_time
    async def test_a_plain_http_response_to_tls(self) -> None:
        async def answers_at_once(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read(1)
            writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            await writer.drain()
            await reader.read()

        async with (
            listening(answers_at_once) as port,
            Island(at(port, "wss"), reconnect_timeout_s=0) as attic,
        ):
            with pytest.raises(HelioError, match="the server does not use TLS"):
                await attic.until("welcome")

    @pytest.mark.parametrize(("status", "remedy"), [(421, "--announce"), (426, "drops WebSockets")])
    @within_time
    async def test_a_refusal_by_a_proxy_has_a_remedy(self, status: int, remedy: str) -> None:
        async def refuses(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(f"HTTP/1.1 {status} No\r\nContent-Length: 0\r\n\r\n".encode())
            await writer.drain()
            await reader.read()

        async with listening(refuses) as port, Island(at(port), reconnect_timeout_s=0) as attic:
            with pytest.raises(HelioError, match=f"HTTP {status}") as ended:
                await attic.until("welcome")
        assert remedy in ended.value.remedy

    @within_time
    async def test_repeated_protocol_errors(self) -> None:
        connections = 0

        async def babbles(peer: Peer) -> None:
            nonlocal connections
            connections += 1
            await peer.socket.send("<html>")
            await peer.stay()

        async with coordinator(babbles) as route, Island(route, reconnect_timeout_s=60) as attic:
            with pytest.raises(HelioError, match="it is not JSON"):
                await attic.until("welcome")
        assert connections == 5


class TestProxy:
    @pytest.mark.parametrize("is_secure", [False, True], ids=["plain", "encrypted"])
    @within_time
    async def test_is_used(self, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_secure: bool) -> None:
        tls, fingerprint = certificate(tmp_path, "own") if is_secure else (None, None)
        asked: list[str] = []

        async def proxy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            request = (await reader.readuntil(b"\r\n\r\n")).decode()
            asked.append(request.split("\r\n")[0])
            host, port = asked[-1].split()[1].split(":")
            behind = await asyncio.open_connection(host, int(port))
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await asyncio.gather(pass_on(reader, behind[1]), pass_on(behind[0], writer))

        async with listening(proxy) as port, coordinator(joins, tls) as route:
            monkeypatch.setenv("HTTPS_PROXY" if is_secure else "HTTP_PROXY", f"http://127.0.0.1:{port}")
            async with Island(replace(route, fingerprint=fingerprint)) as attic:
                await attic.until("welcome")
            assert asked == [f"CONNECT {route} HTTP/1.1"]

    @within_time
    async def test_a_refusal_is_reported(self, monkeypatch: pytest.MonkeyPatch) -> None:
        refuses = answers("HTTP/1.1 407 Proxy Authentication Required\nContent-Length: 0\n\n")
        async with listening(refuses) as port, coordinator(joins) as route:
            monkeypatch.setenv("HTTP_PROXY", f"http://127.0.0.1:{port}")
            async with Island(route, reconnect_timeout_s=0) as attic:
                with pytest.raises(HelioError, match="the proxy returned HTTP 407") as ended:
                    await attic.until("welcome")
            assert "NO_PROXY" in ended.value.remedy


@within_time
async def test_sends_no_origin_and_requests_no_compression() -> None:
    headers: dict[str, str] = {}

    async def looks(peer: Peer) -> None:
        assert peer.socket.request is not None
        headers.update(peer.socket.request.headers)

    async with coordinator(looks) as route, Island(route) as attic:
        await attic.until("connected")
    assert not {"origin", "sec-websocket-extensions"} & {name.lower() for name in headers}
