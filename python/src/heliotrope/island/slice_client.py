"""Blocking HTTP requests for slices, from several threads. Each call is one attempt."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from http.client import HTTPConnection, HTTPException

from heliotrope.island.http_connection import http_connection, tls_for

_CONNECT_TIMEOUT_S = 15.0
_IDLE_TIMEOUT_S = 120.0
# A socket's timeout applies to each write as a whole, so writes must be short on a slow link.
_WRITE_BYTES = 128 * 1024


@dataclass(frozen=True, slots=True)
class Location:
    # `https://HOST:PORT`
    origin: str
    path: str
    # The pinned certificate; None verifies against the system's CAs.
    fingerprint: str | None


@dataclass(frozen=True, slots=True)
class RequestFailure:
    # The response's status; 0 without a complete and correct response.
    status: int
    why: str


class SliceClient:
    """The connections of one transfer, which are reused until :meth:`close`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._idle: dict[str, list[tuple[HTTPConnection, str]]] = {}
        self._busy: set[HTTPConnection] = set()
        self._is_closed = False

    def put(self, location: Location, payload: memoryview) -> RequestFailure | None:
        return self._request("PUT", location, payload)

    def get(self, location: Location, into: memoryview) -> RequestFailure | None:
        """Download an object that has exactly the size of `into`."""
        return self._request("GET", location, into)

    def close(self) -> None:
        """Make all open and later requests fail."""
        with self._lock:
            self._is_closed = True
            for connection, _ in (each for idle in self._idle.values() for each in idle):
                connection.close()
            self._idle.clear()
            for open_ in filter(None, (connection.sock for connection in self._busy)):
                # Unlike `close`, this wakes the thread that is blocked on the socket.
                with suppress(OSError):
                    socket.socket.shutdown(open_, socket.SHUT_RDWR)

    def _request(self, method: str, location: Location, body: memoryview) -> RequestFailure | None:
        with self._lock:
            if self._is_closed:
                return RequestFailure(0, "cancelled")
            idle = self._idle.setdefault(location.origin, [])
            kept = idle.pop() if idle else None
        try:
            failure = self._attempt(method, location, body, *(kept or _connection_to(location)))
        except ValueError as error:
            # A status that is not retried.
            return RequestFailure(404, f"its URL is invalid ({type(error).__name__})")
        # The server may have closed an idle connection.
        is_stale = kept is not None and failure is not None and failure.status == 0
        return self._request(method, location, body) if is_stale else failure

    def _attempt(
        self, method: str, location: Location, body: memoryview, connection: HTTPConnection, prefix: str
    ) -> RequestFailure | None:
        failure: RequestFailure | None = RequestFailure(0, "cancelled")
        try:
            if connection.sock is None:
                connection.connect()
                connection.sock.settimeout(_IDLE_TIMEOUT_S)  # type: ignore[attr-defined]
            with self._lock:
                if self._is_closed:
                    return failure
                self._busy.add(connection)
            failure = (_put if method == "PUT" else _get)(connection, prefix + location.path, body)
        except OSError as error:
            failure = RequestFailure(0, error.strerror or str(error))
        except HTTPException as error:
            # The error's text may quote the URL, which is a credential.
            failure = RequestFailure(0, type(error).__name__)
        finally:
            with self._lock:
                self._busy.discard(connection)
                if failure is None and not self._is_closed:
                    self._idle[location.origin].append((connection, prefix))
                else:
                    connection.close()
        return failure


def _connection_to(location: Location) -> tuple[HTTPConnection, str]:
    tls = _tls(location.fingerprint is not None) if location.origin.startswith("https") else None
    return http_connection(location.origin, location.fingerprint, _CONNECT_TIMEOUT_S, tls)


@cache
def _tls(is_pinned: bool) -> ssl.SSLContext:
    """Cached, because loading the system's CAs takes longer than a request."""
    return tls_for("" if is_pinned else None)


def _put(connection: HTTPConnection, path: str, payload: memoryview) -> RequestFailure | None:
    # A server that refuses an upload may answer and close before it has read the body.
    with suppress(BrokenPipeError, ConnectionResetError):
        connection.request("PUT", path, _parts(payload), {"Content-Length": str(len(payload))})
    with connection.getresponse() as response:
        response.read(4_096)
        if not response.isclosed():
            connection.close()
        is_stored = 200 <= response.status < 300
        return None if is_stored else RequestFailure(response.status, f"HTTP {response.status}")


def _parts(payload: memoryview) -> Iterator[memoryview]:
    return (payload[start : start + _WRITE_BYTES] for start in range(0, len(payload), _WRITE_BYTES))


def _get(connection: HTTPConnection, path: str, into: memoryview) -> RequestFailure | None:
    connection.request("GET", path)
    with connection.getresponse() as response:
        if response.status != 200:
            return RequestFailure(response.status, f"HTTP {response.status}")
        filled = 0
        while filled < len(into) and (count := response.readinto(into[filled:])):
            filled += count
        if filled < len(into) or response.read(1):
            return RequestFailure(0, f"the response does not have the slice's {len(into):,} bytes")
    return None
