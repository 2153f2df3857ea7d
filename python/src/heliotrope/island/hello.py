"""Builds the `hello` message: the island's identity, and the challenge signed for this run only."""

from __future__ import annotations

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options
from heliotrope.island.state import Message
from heliotrope.protocol.identity import Identity, hello_text
from heliotrope.protocol.invitation import run_invited_to
from heliotrope.protocol.versions import CAPABILITIES, OLDEST_PROTOCOL, PROTOCOL_VERSION
from heliotrope.version import VERSION


def hello_of(
    options: Options, identity: Identity, invitation: str | None, nonce: str, run: str, slices: bool = False
) -> Message:
    """Build the `hello` message.

    :param slices: whether to offer the sliced exchange
    :raises HelioError: HELIO-4003 if the invitation is for a different run. The host must not obtain a
        signature that is valid elsewhere.
    """
    invited = None if invitation is None else run_invited_to(invitation)
    if invited is not None and invited != run:
        raise HelioError(
            "HELIO-4003",
            f"That address hosts the run {run}, but the invitation is for {invited}.",
            "Ask the host for an invitation to this run.",
        )
    return {
        "kind": "hello",
        "protocol": PROTOCOL_VERSION,
        "oldest": OLDEST_PROTOCOL,
        "capabilities": [
            *CAPABILITIES,
            *(["ranges"] if options.follows_ranges else []),
            *(["slices"] if slices else []),
        ],
        "island": options.name,
        "key": identity.public_key,
        "signature": identity.sign(hello_text(nonce, run, options.name)),
        "invitation": invitation,
        "software": f"heliotrope-python {VERSION}",
        "threads": options.threads,
        "host": options.host,
        "evaluates": options.evaluates,
        "engine": {"device": options.device, "onProcessor": []},
    }
