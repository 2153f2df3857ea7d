"""A mock host that serves data over HTTP (docs/reference/protocol-extensions.md)."""

from __future__ import annotations

import gzip
import hashlib
import json
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import numpy as np
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

TOKEN = "a-token-of-this-island"
OFFER = {"kind": "delivered", "path": "/v1/data", "token": TOKEN}


class Host:
    def __init__(self) -> None:
        self.answers: dict[str, bytes] = {}
        # Paths requested with a valid token, and responses to inject before the correct one.
        self.asked: list[str] = []
        self.first: dict[str, list[tuple[int, dict[str, str], bytes]]] = {}
        self.url = ""

    def cut(self, array: np.ndarray[Any, Any], kind: str, piece_length: int = 1_000) -> dict[str, Any]:
        """Store an array as pieces and return its index."""
        hashes = []
        for begin in range(0, len(array), piece_length):
            content = array[begin : begin + piece_length].tobytes()
            hashes.append(hashlib.sha256(content).hexdigest())
            self.answers[f"pieces/{hashes[-1]}"] = gzip.compress(content)
        return {"type": kind, "length": len(array), "pieceLength": piece_length, "pieces": hashes}

    def tell(self, part: str, index: Mapping[str, Any]) -> None:
        self.answers[part] = json.dumps(index).encode()


def certificate(folder: Path) -> tuple[Path, str]:
    """A file with a self-signed certificate and its key, and the certificate's SHA-256."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "host")])
    now = datetime.now(UTC)
    built = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    signed = built.sign(key, hashes.SHA256())
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    file = folder / "certificate.pem"
    file.write_bytes(signed.public_bytes(Encoding.PEM) + secret)
    return file, signed.fingerprint(hashes.SHA256()).hex()


@contextmanager
def hosting(host: Host, certificate: Path | None = None) -> Iterator[Host]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            what = self.path.removeprefix("/v1/data/")
            status, headers, body = 401, {}, b'{"error": "who are you?"}'
            if self.headers["authorization"] == f"Bearer {TOKEN}":
                host.asked.append(what)
                missing = (404, {}, b'{"error": "there is no such thing"}')
                found = (200, {}, host.answers[what]) if what in host.answers else missing
                status, headers, body = host.first[what].pop(0) if host.first.get(what) else found
            self.send_response(status)
            for key, value in {"content-length": str(len(body)), **headers}.items():
                self.send_header(key, value)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    if certificate is not None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    host.url = f"http{'s' if certificate else ''}://127.0.0.1:{server.server_port}"
    try:
        yield host
    finally:
        server.shutdown()
        server.server_close()
