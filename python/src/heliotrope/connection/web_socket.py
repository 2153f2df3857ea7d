"""Opens a WebSocket, with proxy support and certificate pinning."""

import hashlib
import ipaddress
import ssl
from typing import Any, Final
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import InvalidStatus

from heliotrope.connection.route_search import Route
from heliotrope.protocol.messages import MAX_WELCOME_BYTES

CLOSE_TIMEOUT_S: Final = 1.0
"""Timeout for the WebSocket closing handshake."""

# Messages buffered before the socket pauses. Each can be as large as a `welcome`.
_MAX_WAITING: Final = 4


class UpgradeRefused(Exception):  # noqa: N818 - named after the response
    """The server sent an HTTP response instead of upgrading to WebSocket."""

    def __init__(self, status: int, after_s: float | None) -> None:
        super().__init__(f"HTTP {status}")
        self.status = status
        self.after_s = after_s
        """The Retry-After header, in seconds."""


class CertificateMismatch(ssl.SSLError):
    """The certificate is not the one that the invitation names."""


class CountingWebSocket(ClientConnection):
    """A WebSocket that counts received bytes and does not follow redirects."""

    read_bytes = 0

    def data_received(self, data: bytes) -> None:
        self.read_bytes += len(data)
        super().data_received(data)

    async def handshake(self, *args: Any, **kwargs: Any) -> None:
        try:
            await super().handshake(*args, **kwargs)
        except InvalidStatus as error:
            # `websockets` would follow a redirect if InvalidStatus were raised unchanged.
            after = error.response.headers.get("Retry-After", "")
            raise UpgradeRefused(
                error.response.status_code, float(after) if after.isdecimal() else None
            ) from None


async def open_web_socket(route: Route) -> CountingWebSocket:
    """Open a WebSocket. The caller sets the timeout; `explain_connect_error` explains the errors."""
    secured: dict[str, Any] = {} if route.fingerprint is None else {"ssl": _pinned(route.fingerprint)}
    connection = await connect(
        route.url,
        create_connection=CountingWebSocket,
        compression=None,
        ping_interval=None,
        open_timeout=None,
        close_timeout=CLOSE_TIMEOUT_S,
        max_size=MAX_WELCOME_BYTES,
        max_queue=_MAX_WAITING,
        user_agent_header="heliotrope",
        **secured,
    )
    assert isinstance(connection, CountingWebSocket)
    return connection


def is_near(route: Route, address: str) -> bool:
    """Whether a host whose socket has this peer address is in this machine's own network."""
    is_direct = getproxies().keys() <= {"no"} or proxy_bypass(urlsplit(route.url).hostname or "")
    peer = ipaddress.ip_address(address)
    return bool(is_direct) and not (getattr(peer, "ipv4_mapped", None) or peer).is_global


def _pinned(fingerprint: str) -> ssl.SSLContext:
    """A TLS context that accepts only the certificate with this SHA-256, checked before any data is sent."""

    class Pinned(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            certificate = self.getpeercert(binary_form=True)
            if certificate is None or hashlib.sha256(certificate).hexdigest() != fingerprint:
                raise CertificateMismatch

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.sslobject_class = Pinned
    return context
