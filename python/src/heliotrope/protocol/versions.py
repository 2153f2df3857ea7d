"""Protocol version negotiation: each side sends a range, and both use the highest common version."""

from dataclasses import dataclass
from typing import Final

from heliotrope.errors import HelioError

PROTOCOL_VERSION: Final = 7
OLDEST_PROTOCOL: Final = 7

CAPABILITIES: Final = (
    "receipts",
    "short-pieces",
    "stream",
    "text-4",
    "text-5",
    "text-6",
    "preview",
    "transformers",
    "nf4",
    "dpo",
    "modules-to-save",
    "attn-factor",
    "token-rows",
    "expert-lora",
    "any-model-type",
    "router-loss",
    "prompt-fields",
)
"""Optional features of this side. `src/exchange/protocol/versions.ts` describes them."""


@dataclass(frozen=True, slots=True)
class Versions:
    protocol: int
    oldest: int

    def __str__(self) -> str:
        return str(self.protocol) if self.protocol == self.oldest else f"{self.oldest} to {self.protocol}"


OWN_VERSIONS: Final = Versions(PROTOCOL_VERSION, OLDEST_PROTOCOL)


def agreed_version(other: Versions, own: Versions = OWN_VERSIONS) -> int:
    """Return the highest common version. Raises HELIO-4006 if there is none."""
    newest = min(own.protocol, other.protocol)
    if newest >= max(own.oldest, other.oldest):
        return newest
    older = "the coordinator" if other.protocol < own.oldest else "this side"
    raise HelioError(
        "HELIO-4006",
        f"The coordinator speaks protocol {other}, this side {own}.",
        f"Upgrade Heliotrope on {older}.",
    )
