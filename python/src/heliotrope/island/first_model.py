"""Uploads the initial model to a run that has none (docs/reference/protocol.md, "External models")."""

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

TAKEN = "the run has the model of this island, and begins"

# The host may hash all of its weights before it answers.
_SILENCE_S = 600
# An answer may name every tensor of the model.
_MOST_ANSWER_BYTES = 2**27
# The model may be another's by now, or the host busy: whoever connects anew is told.
_ASK_AGAIN = (408, 409, 429, 500, 502, 503, 504)


def give_model(route: Route, invitation: str | None, file: Path) -> str:
    """Sends a safetensors file of all that is trained, to a host that takes no description.

    :returns: what came of it, as a sentence for the island's owner; then it connects as everybody does
    :raises HelioError: what the host has against the model, in its own words
    """
    try:
        status, said = _request("PUT", route, invitation, file)
    except (OSError, HTTPException) as error:
        return f"the model did not arrive: {error or type(error).__name__}"
    if status == 201:
        return TAKEN
    if status in _ASK_AGAIN:
        what = _problem_of(said).get("what", f"HTTP {status}")
        return f"the run did not take the model of this island: {what}"
    raise _refusal(status, said)


@dataclass(frozen=True, slots=True)
class Answer:
    # Beside the host's own: `busy` (ask again), `unreachable`, and `unsupported` by an earlier version.
    state: Literal["open", "incomplete", "taken", "settled", "busy", "unreachable", "unsupported"]
    weights: HostWeights = field(default_factory=HostWeights)
    missing: tuple[str, ...] = ()


def send_description(route: Route, invitation: str | None, file: Path | None) -> Answer:
    """Sends a model's description; without a file, asks whether the run takes one.

    :raises HelioError: what the host has against the model, in its own words
    """
    try:
        status, said = _request("POST", route, invitation, file)
    except (OSError, HTTPException):
        return Answer("unreachable")
    if status == 409:
        return Answer("busy")
    if status in _ASK_AGAIN:
        return Answer("unreachable")
    try:
        body = json.loads(said)
        if status == 200 and body["state"] in ("open", "incomplete", "taken", "settled"):
            config = body.get("config")
            weights = HostWeights(body.get("weights") is True, config if isinstance(config, str) else None)
            return Answer(body["state"], weights, tuple(map(str, body.get("missing", ()))))
    except (ValueError, TypeError, KeyError):
        pass
    if file is None:
        return Answer("unsupported")
    raise _refusal(status, said)


def _request(method: str, route: Route, invitation: str | None, file: Path | None) -> tuple[int, bytes]:
    url = urlsplit(route.url)
    base_url = f"{'https' if url.scheme == 'wss' else 'http'}://{url.netloc}"
    with io.BytesIO() if file is None else file.open("rb") as model:
        digest = base64.b64encode(hashlib.file_digest(model, "sha256").digest()).decode()
        model.seek(0)
        connection, prefix = http_connection(base_url, route.fingerprint, _SILENCE_S)
        headers = {
            "Authorization": f"Bearer {invitation or ''}",
            "Content-Length": str(0 if file is None else file.stat().st_size),
            "Content-Type": "application/octet-stream",
            "Repr-Digest": f"sha-256=:{digest}:",
        }
        try:
            connection.request(method, f"{prefix}{url.path.removesuffix('/island')}/model", model, headers)
            response = connection.getresponse()
            return response.status, response.read(_MOST_ANSWER_BYTES)
        finally:
            connection.close()


def _refusal(status: int, said: bytes) -> HelioError:
    problem = _problem_of(said)
    return HelioError(
        problem.get("code", "HELIO-4003"),
        problem.get("what", f"The host did not take the model of this island: HTTP {status}."),
        problem.get("remedy", "Ask the host of the run."),
    )


def _problem_of(said: bytes) -> dict[str, str]:
    """What of an answer (RFC 9457) can be read."""
    try:
        body = json.loads(said)
    except ValueError:
        return {}
    names = {"code": "code", "what": "detail", "remedy": "remedy"}
    found = {ours: body.get(theirs) for ours, theirs in names.items()} if isinstance(body, dict) else {}
    return {name: displayable(value) for name, value in found.items() if isinstance(value, str)}
