"""HTTP connections to the coordinator, with proxy support and certificate pinning."""

from __future__ import annotations

import hashlib
import ssl
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass


def http_connection(
    base_url: str, fingerprint: str | None, timeout_s: float, tls: ssl.SSLContext | None = None
) -> tuple[HTTPConnection, str]:
    """Create an unopened connection, and return it with the prefix for request paths.

    The prefix is the base URL for plain HTTP through a proxy, and empty otherwise.

    :param base_url: `https://HOST:PORT`
    :param fingerprint: SHA-256 (hex) of the pinned certificate; None verifies against the system's CAs
    :param timeout_s: socket inactivity timeout
    """
    url = urlsplit(base_url)
    host, port = url.hostname or "", url.port or (443 if url.scheme == "https" else 80)
    proxy = urlsplit("" if proxy_bypass(host) else getproxies().get(url.scheme, ""))
    at = (proxy.hostname, proxy.port or 80) if proxy.hostname else (host, port)
    if url.scheme != "https":
        return HTTPConnection(*at, timeout=timeout_s), base_url if proxy.hostname else ""
    connection = _Pinned(*at, timeout=timeout_s, context=tls or tls_for(fingerprint))
    connection.fingerprint = fingerprint
    if proxy.hostname:
        connection.set_tunnel(host, port)
    return connection, ""


def tls_for(fingerprint: str | None) -> ssl.SSLContext:
    context = ssl.create_default_context()
    if fingerprint is not None:
        # The certificate is self-signed. `_Pinned.connect` checks its fingerprint instead.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


class _Pinned(HTTPSConnection):
    """Verifies the certificate's fingerprint before any request or token is sent."""

    fingerprint: str | None = None

    def connect(self) -> None:
        super().connect()
        shown = hashlib.sha256(self.sock.getpeercert(binary_form=True) or b"").hexdigest()
        if self.fingerprint not in (None, shown):
            self.close()
            raise ConnectionError("the server's certificate is not the one that the invitation names")
