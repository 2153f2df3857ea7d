"""HTTP client for an island's data. Retries with backoff while the host is unreachable or not ready."""

from __future__ import annotations

import json
import logging
import random
import ssl
import threading
import time
from collections.abc import Mapping
from concurrent.futures import CancelledError
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from typing import Any

from heliotrope.connection.http_connection import http_connection, tls_for
from heliotrope.errors import HelioError

_log = logging.getLogger("heliotrope")

# Idle timeout of one request.
_IDLE_TIMEOUT_S = 30
# How long an unreachable host is retried.
_UNREACHABLE_TIMEOUT_S = 600
# How long HTTP 401 is retried: after a failover, the island gets a new token when it reconnects.
_DENIED_S = 60
_FIRST_WAIT_S, _MAX_WAIT_S = 0.25, 15.0
# Upper limit for the host's Retry-After.
_MAX_RETRY_AFTER_S = 60
_TEMPORARY = (401, 408, 429, 500, 502, 503, 504)


class DataPort:
    """Each thread has its own keep-alive connection.

    :param base_url: `https://HOST:PORT`
    :param offer: `welcome.data`, of kind `delivered`
    :param tls: how the host's certificate is checked; None uses the system CAs, or the fingerprint
    :param fingerprint: hex SHA-256 of the pinned certificate, from the invitation
    """

    def __init__(
        self, base_url: str, offer: Mapping[str, Any], tls: ssl.SSLContext | None, fingerprint: str | None
    ) -> None:
        self._place = (base_url, offer["path"], offer["token"])
        self._tls = tls or tls_for(fingerprint)
        self._fingerprint = fingerprint
        self._threads = threading.local()
        self._closed = threading.Event()
        self._said = ""

    def renew(self, base_url: str, offer: Mapping[str, Any]) -> None:
        """Applies a new data offer after a reconnect, possibly to another host."""
        self._place = (base_url, offer["path"], offer["token"])

    def close(self) -> None:
        self._closed.set()

    def ask(self, what: str, most_bytes: int) -> bytes:
        """GET a path relative to the data offer's path, with retries.

        :raises HelioError: HELIO-4009 if the host refuses; HELIO-4002 if it stays unreachable
        """
        wait_s = _FIRST_WAIT_S
        heard_s = time.monotonic()
        denied_s: float | None = None
        while not self._closed.is_set():
            answer = self._once(what, most_bytes)
            if isinstance(answer, bytes):
                return answer
            now_s = time.monotonic()
            if answer.is_host:
                heard_s, wait_s = now_s, _FIRST_WAIT_S
                self._say(answer.why)
            denied_s = (denied_s or now_s) if answer.status == 401 else None
            if denied_s is not None and now_s - denied_s > _DENIED_S:
                raise _refused(answer.why)
            if now_s - heard_s > _UNREACHABLE_TIMEOUT_S:
                raise HelioError(
                    "HELIO-4002",
                    f"The host no longer responds to data requests: {answer.why}.",
                    "Check that the run is still hosted there, and join again.",
                )
            self._closed.wait(max(answer.after_s, wait_s * random.uniform(0.5, 1)))
            wait_s = min(_MAX_WAIT_S, 2 * wait_s)
        raise CancelledError

    def _say(self, why: str) -> None:
        if why != self._said:
            _log.info("waiting for data: %s", why)
        self._said = why

    def _once(self, what: str, most_bytes: int) -> bytes | _Retry:
        base_url, path, token = self._place
        try:
            connection, prefix = self._connection(base_url)
            connection.request("GET", f"{prefix}{path}/{what}", headers={"Authorization": f"Bearer {token}"})
            response = connection.getresponse()
            body = response.read(most_bytes + 1)
            if len(body) > most_bytes:
                raise HelioError(
                    "HELIO-4009",
                    f"The host's response exceeds the limit of {most_bytes} bytes.",
                    "Install the version of Heliotrope that the host has.",
                )
            if response.length:
                raise ConnectionError(f"the response was cut off after {len(body)} bytes")
        except (OSError, HTTPException) as error:
            self._threads.connection = None
            return _Retry(None, str(error) or type(error).__name__, 0)
        if response.status == 200:
            return body
        why = _problem_of(body) or f"HTTP {response.status}"
        if response.status not in _TEMPORARY:
            raise _refused(why)
        said = response.headers.get("retry-after", "0")
        return _Retry(response.status, why, min(_MAX_RETRY_AFTER_S, int(said)) if said.isdecimal() else 0)

    def _connection(self, base_url: str) -> tuple[HTTPConnection, str]:
        """This thread's connection, and its path prefix."""
        if getattr(self._threads, "connection", None) is not None and self._threads.base_url == base_url:
            return self._threads.connection, self._threads.prefix
        connection, prefix = http_connection(base_url, self._fingerprint, _IDLE_TIMEOUT_S, self._tls)
        self._threads.connection, self._threads.prefix, self._threads.base_url = connection, prefix, base_url
        return connection, prefix


@dataclass(frozen=True)
class _Retry:
    # None if there was no response.
    status: int | None
    why: str
    after_s: float

    @property
    def is_host(self) -> bool:
        """Whether the host itself responded and asked for a retry."""
        return self.status in (429, 503)


def _refused(why: str) -> HelioError:
    return HelioError(
        "HELIO-4009",
        f"The host refused this island's data request: {why}",
        "Ask the host, or join with files of your own: --data ./my-texts.",
    )


def _problem_of(body: bytes) -> str | None:
    """The host's error message, truncated and without control characters."""
    try:
        said = json.loads(body)["error"]
    except ValueError, TypeError, KeyError:
        return None
    return "".join(c if c.isprintable() else "?" for c in said[:500]) if isinstance(said, str) else None
