"""Parses invitation links, which hold a run's address and the credential to join it."""

import json
import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qs, urlsplit

from heliotrope.errors import HelioError
from heliotrope.protocol.identity import from_base64url

MAX_INVITATION_CHARACTERS: Final = 1_024

_PATH: Final = re.compile("/join(?:/([A-Za-z0-9][A-Za-z0-9._-]{0,95}))?")
_NONE: Final = "none"
# The claims, and a 64-byte Ed25519 signature.
_WHOLE: Final = re.compile("[A-Za-z0-9_-]+[.][A-Za-z0-9_-]{86}")
_FINGERPRINT: Final = re.compile("[0-9a-f]{64}")
_ORIGIN: Final = re.compile("(https?)://([^/?#@\\s]+:[0-9]{1,5})")
_MAX_FIELDS: Final = 100


@dataclass(frozen=True, slots=True)
class InvitationLink:
    addresses: tuple[str, ...]
    """HOST:PORT addresses of the same coordinator, in order of preference."""
    run: str | None
    """The run's id; None if the host has only one run."""
    is_secure: bool
    fingerprint: str | None
    """SHA-256 (hex) of the coordinator's certificate, if it is self-signed."""
    invitation: str | None
    """The signed invitation; None if the island must request admission."""
    beyond: InvitationLink | None = None
    """The coordinator's own addresses, if `addresses` belong to a relay."""


def read_link(text: str) -> InvitationLink:
    """Parse a link. Raises HELIO-1006 if it is invalid or truncated."""
    try:
        url = urlsplit(text.strip())
        # The URL fragment is a query string. The invitation comes last, so that truncation is detectable.
        secrets = parse_qs(url.fragment, keep_blank_values=True, max_num_fields=_MAX_FIELDS)
        host, port = url.hostname, url.port
    except ValueError:
        raise _no_link(text) from None
    path = _PATH.fullmatch(url.path)
    if url.scheme not in ("http", "https") or path is None or not host:
        raise _no_link(text)
    is_secure = url.scheme == "https"
    fingerprint = secrets.get("fingerprint", [None])[0]
    said = secrets.get("invitation", [None])[0]
    invitation = None if said == _NONE else said
    if (
        (url.fragment and said is None)
        or (fingerprint is not None and _FINGERPRINT.fullmatch(fingerprint) is None)
        or (invitation is not None and _WHOLE.fullmatch(invitation) is None)
    ):
        raise _refused(f"The invitation to {_redacted(text)} is incomplete.")
    bracketed = f"[{host}]" if ":" in host else host
    address = f"{bracketed}:{port or (443 if is_secure else 80)}"
    beyond = _beyond(text, secrets, path[1])
    return InvitationLink(
        (address, *secrets.get("at", [])), path[1], is_secure, fingerprint, invitation, beyond
    )


def _beyond(text: str, secrets: dict[str, list[str]], run: str | None) -> InvitationLink | None:
    all_ways = [_ORIGIN.fullmatch(origin) for origin in secrets.get("beyond", [])]
    fingerprint = secrets.get("beyond-fingerprint", [None])[0]
    if not all_ways and fingerprint is None:
        return None
    ways = [way for way in all_ways if way is not None]
    if (
        not ways
        or len(ways) < len(all_ways)
        or len({way[1] for way in ways}) > 1
        or (fingerprint is not None and _FINGERPRINT.fullmatch(fingerprint) is None)
    ):
        raise _refused(f"The invitation to {_redacted(text)} is incomplete.")
    return InvitationLink(tuple(way[2] for way in ways), run, ways[0][1] == "https", fingerprint, None)


def run_invited_to(invitation: str) -> str | None:
    """The run named in an invitation, without verifying the signature; None if it is unreadable.

    An island signs its hello only for that run, so that a host cannot reuse the signature elsewhere.
    """
    try:
        said = json.loads(from_base64url(invitation.partition(".")[0]))
    except ValueError, RecursionError:
        return None
    run = said.get("run") if isinstance(said, dict) else None
    return run if isinstance(run, str) else None


def _no_link(text: str) -> HelioError:
    return _refused(f"{_redacted(text) if text.strip() else 'An empty string'} is not an invitation link.")


def _refused(what: str) -> HelioError:
    return HelioError(
        "HELIO-1006",
        what,
        "Copy the whole link, in quotes, from the output of `heliotrope serve` or `heliotrope invite`: "
        "https://HOST:PORT/join/RUN#fingerprint=…&invitation=…",
    )


def _redacted(text: str) -> str:
    """Redact the link's secret for messages and logs."""
    before, mark, _ = text.partition("#")
    return (before + (mark and "#…"))[:200]
