"""Mock coordinators and proxies that misbehave as a test specifies."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import wraps
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from websockets.asyncio.server import ServerConnection, serve
from websockets.exceptions import ConnectionClosed

from heliotrope.connection import (
    Connected,
    CoordinatorConnection,
    InboundMessage,
    Incoming,
    Lost,
    Received,
    Route,
)
from heliotrope.protocol.frames import Content, encode_frames
from heliotrope.protocol.hashes import content_hash

Talk = Callable[["Peer"], Awaitable[None]]

# Ends a test that hangs. Starting a real host can take minutes on a busy machine.
TEST_TIMEOUT_S = 300


def within_time[**P](test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    @wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        asyncio.run(asyncio.wait_for(test(*args, **kwargs), TEST_TIMEOUT_S))

    return run


class Peer:
    """The coordinator's end of one connection."""

    def __init__(self, socket: ServerConnection) -> None:
        self.socket = socket

    async def say(self, kind: str, **fields: object) -> None:
        await self.socket.send(json.dumps({"kind": kind, **fields}))

    async def hear(self) -> Any:
        """The next message. Heartbeats are answered and skipped."""
        while True:
            data = await self.socket.recv()
            if isinstance(data, bytes):
                return data
            message = json.loads(data)
            if message["kind"] != "alive":
                return message
            await self.say("alive")

    async def send(
        self, content: Content, payload: bytes, from_bytes: int = 0, hash: str | None = None
    ) -> None:
        for frame in encode_frames(content, payload, hash or content_hash(payload), from_bytes):
            await self.socket.send(frame)

    async def challenge(self) -> None:
        await self.say("challenge", protocol=7, oldest=7, nonce="x" * 32, run="r")

    async def admit(self, lease_s: float = 5) -> Any:
        """Run the handshake up to the island's `resume`."""
        await self.challenge()
        await self.hear()
        await self.say("admitted", protocol=7, capabilities=[], run="r", leaseS=lease_s)
        return await self.hear()

    async def welcome(self, elements: int = 2) -> None:
        tensor = {"name": "w", "shape": [elements], "role": "other", "fragment": 0, "offset": 0}
        await self.say(
            "welcome",
            run="r",
            job={},
            manifest={"tensors": [tensor]},
            hostKey="A" * 43,
            data={"kind": "private"},
            shard={"index": 0, "count": 1},
            fragments=[0],
            restore=None,
            beginnings=[],
        )

    async def stay(self) -> None:
        """Wait until the island closes the connection."""
        with suppress(ConnectionClosed):
            while True:
                await self.hear()


@asynccontextmanager
async def coordinator(talk: Talk, tls: ssl.SSLContext | None = None) -> AsyncIterator[Route]:
    async def handle(socket: ServerConnection) -> None:
        with suppress(ConnectionClosed):
            await talk(Peer(socket))

    async with serve(handle, "127.0.0.1", 0, ssl=tls, max_size=None, close_timeout=1) as server:
        yield at(port_of(server), "ws" if tls is None else "wss")


async def joins(peer: Peer) -> None:
    await peer.admit()
    await peer.welcome()
    await peer.stay()


def port_of(server: Any) -> int:
    return int(next(iter(server.sockets)).getsockname()[1])


def at(port: int, scheme: str = "ws") -> Route:
    return Route(f"{scheme}://127.0.0.1:{port}/v1/run")


@asynccontextmanager
async def listening(
    accepted: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]],
) -> AsyncIterator[int]:
    """A TCP server with the test's handler. Yields its port."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError, asyncio.IncompleteReadError):
            await accepted(reader, writer)
        writer.close()

    server = await asyncio.start_server(handle, "127.0.0.1", 0)
    try:
        yield port_of(server)
    finally:
        server.close()


async def answers_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while await reader.read(65_536):
        pass


def answers(response: str) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response.replace("\n", "\r\n").encode())
        await writer.drain()

    return answer


async def pass_on(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, most_bytes: float = float("inf")
) -> int:
    """Forward bytes until either end closes or the byte limit is reached."""
    passed = 0
    with suppress(ConnectionError):
        while passed < most_bytes and (data := await reader.read(65_536)):
            writer.write(data)
            await writer.drain()
            passed += len(data)
    writer.close()
    return passed


class Island:
    """A minimal session: sends `hello` and `resume`, and records what it receives."""

    def __init__(self, *routes: Route, reconnect_timeout_s: float = 20) -> None:
        self.sentences: list[str] = []
        self.heard: list[Incoming] = []
        self.connection = CoordinatorConnection(
            routes, reconnect_timeout_s=reconnect_timeout_s, log=self.sentences.append
        )

    @property
    def kinds(self) -> list[str]:
        return [kind_of(item) for item in self.heard]

    async def until(self, kind: str, times: int = 1) -> Incoming:
        """Wait for the `times`-th item of this kind. Raises the connection's fatal error, if any."""
        while self.kinds.count(kind) < times:
            item = await self.connection.next(10)
            assert item != "timeout", f"nothing came after {self.kinds}"
            assert item is not None
            self.heard.append(item)
            if kind_of(item) == "challenge":
                self.connection.send(HELLO)
            elif kind_of(item) == "admitted":
                self.connection.send(
                    {"kind": "resume", "run": None, "holds": [], "beginnings": self.connection.beginnings}
                )
        return [item for item in self.heard if kind_of(item) == kind][times - 1]

    async def __aenter__(self) -> Island:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.connection.close()
        await self.connection.wait_closed()


def kind_of(item: Incoming) -> str:
    match item:
        case Connected():
            return "connected"
        case Lost():
            return "lost"
        case InboundMessage():
            return item.message["kind"]
        case Received():
            return item.content["kind"]


# The mock coordinators do not validate it.
HELLO: Any = {"kind": "hello"}


def certificate(folder: Path, name: str) -> tuple[ssl.SSLContext, str]:
    """A TLS context with a self-signed certificate, and its fingerprint."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.now(UTC)
    made = (
        x509.CertificateBuilder(subject, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    file = folder / f"{name}.pem"
    file.write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + made.public_bytes(Encoding.PEM)
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    return context, made.fingerprint(hashes.SHA256()).hex()
