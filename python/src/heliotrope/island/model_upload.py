"""Uploads the first island's model to a run that has none yet (`architecture: external`)."""

from __future__ import annotations

import base64
import hashlib
import io
import json
from dataclasses import dataclass, field
from http.client import HTTPException
from pathlib import Path
from typing import Literal
from urllib.parse import urlsplit

from heliotrope.connection import Route
from heliotrope.connection.http_connection import http_connection
from heliotrope.errors import HelioError
from heliotrope.island.calls import HostWeights
from heliotrope.protocol.schema import displayable

MODEL_ACCEPTED = "the run has started with this island's model"

# The host may hash all of its weights before it responds.
_TIMEOUT_S = 600
_WRITE_BYTES = 2**20
# A response may list every tensor of the model.
_MAX_ANSWER_BYTES = 2**27
# Retryable: another island may have supplied the model, or the host is busy. Reconnecting shows which.
_RETRYABLE = (408, 409, 429, 500, 502, 503, 504)


def upload_model(route: Route, invitation: str | None, file: Path) -> str:
    """Upload the trainable parameters as safetensors, for hosts that do not accept a model description.

    :returns: the outcome as a log message; the island then connects normally
    :raises HelioError: the host's error, if it rejects the model
    """
    try:
        status, content = _request("PUT", route, invitation, file)
    except (OSError, HTTPException) as error:
        return f"the model upload failed: {error or type(error).__name__}"
    if status == 201:
        return MODEL_ACCEPTED
    if status in _RETRYABLE:
        what = _problem_of(content).get("what", f"HTTP {status}")
        return f"the run did not accept this island's model: {what}"
    raise _refusal(status, content)


@dataclass(frozen=True, slots=True)
class Answer:
    # The host's states, plus `busy` (retry), `unreachable`, and `unsupported` (an older host).
    state: Literal["open", "incomplete", "taken", "settled", "busy", "unreachable", "unsupported"]
    weights: HostWeights = field(default_factory=HostWeights)
    missing: tuple[str, ...] = ()
    # Whether an open run uses secure aggregation.
    is_secure: bool = False


def send_description(route: Route, invitation: str | None, file: Path | None) -> Answer:
    """Upload a model description. Without a file, only ask whether the run accepts one.

    :raises HelioError: the host's error, if it rejects the model
    """
    try:
        status, content = _request("POST", route, invitation, file)
    except OSError, HTTPException:
        return Answer("unreachable")
    if status == 409:
        return Answer("busy")
    if status in _RETRYABLE:
        return Answer("unreachable")
    try:
        body = json.loads(content)
        if status == 200 and body["state"] in ("open", "incomplete", "taken", "settled"):
            config = body.get("config")
            weights = HostWeights(body.get("weights") is True, config if isinstance(config, str) else None)
            missing = tuple(map(str, body.get("missing", ())))
            return Answer(body["state"], weights, missing, body.get("secure") is True)
    except ValueError, TypeError, KeyError:
        pass
    if file is None:
        return Answer("unsupported")
    raise _refusal(status, content)


def _request(method: str, route: Route, invitation: str | None, file: Path | None) -> tuple[int, bytes]:
    url = urlsplit(route.url)
    base_url = f"{'https' if url.scheme == 'wss' else 'http'}://{url.netloc}"
    with io.BytesIO() if file is None else file.open("rb") as model:
        digest = base64.b64encode(hashlib.file_digest(model, "sha256").digest()).decode()
        model.seek(0)
        connection, prefix = http_connection(base_url, route.fingerprint, _TIMEOUT_S)
        connection.blocksize = _WRITE_BYTES
        headers = {
            "Authorization": f"Bearer {invitation or ''}",
            "Content-Length": str(0 if file is None else file.stat().st_size),
            "Content-Type": "application/octet-stream",
            "Repr-Digest": f"sha-256=:{digest}:",
        }
        try:
            connection.request(method, f"{prefix}{url.path.removesuffix('/island')}/model", model, headers)
            response = connection.getresponse()
            return response.status, response.read(_MAX_ANSWER_BYTES)
        finally:
            connection.close()


def _refusal(status: int, content: bytes) -> HelioError:
    problem = _problem_of(content)
    return HelioError(
        problem.get("code", "HELIO-4003"),
        problem.get("what", f"The host rejected this island's model: HTTP {status}."),
        problem.get("remedy", "Ask the host of the run."),
    )


def _problem_of(content: bytes) -> dict[str, str]:
    """The readable fields of a problem response (RFC 9457)."""
    try:
        body = json.loads(content)
    except ValueError:
        return {}
    names = {"code": "code", "what": "detail", "remedy": "remedy"}
    found = {name: body.get(key) for name, key in names.items()} if isinstance(body, dict) else {}
    return {name: displayable(value) for name, value in found.items() if isinstance(value, str)}
