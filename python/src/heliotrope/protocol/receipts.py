"""Receipts for merged work: the island signs its update, and the host signs that it was merged."""

from typing import Annotated, Final, NotRequired, TypedDict

from heliotrope.protocol.frames import Counter, Hash, Signature
from heliotrope.protocol.identity import KEY_PATTERN, is_signed_by, signed_list, update_text
from heliotrope.protocol.schema import Limits

Key = Annotated[str, Limits(pattern=KEY_PATTERN)]
Run = Annotated[str, Limits(pattern="[A-Za-z0-9._-]{1,80}")]
IslandName = Annotated[str, Limits(pattern="[a-z0-9][a-z0-9-]{0,62}")]


# Signed fields in order. The `claimed` fields follow them.
_SIGNED: Final = (
    "run",
    "island",
    "key",
    "fragment",
    "version",
    "merged",
    "round",
    "steps",
    "tokens",
    "share",
    "hash",
    "atS",
    "handedIn",
)


class Claim(TypedDict):
    """The values that the island signed, which can differ from the coordinator's counts."""

    steps: Counter
    tokens: Counter
    form: Annotated[str, Limits(most=32)]
    codec: Annotated[str, Limits(most=32)]


class Receipt(TypedDict):
    """`version` is the update's base, `merged` the resulting version, and `share` its weight in the merge.

    `steps` and `tokens` are the coordinator's counts. `atS` is Unix time in seconds.
    """

    run: Run
    island: IslandName
    key: Key
    fragment: Counter
    version: Counter
    merged: Counter
    round: Counter
    steps: Counter
    tokens: Counter
    share: Annotated[float, Limits(0, 1)]
    hash: Hash
    atS: Counter
    handedIn: Signature
    # Receipts of earlier versions lack it.
    claimed: NotRequired[Claim]


def receipt_text(receipt: Receipt) -> str:
    """The text that the host signs."""
    fields: list[object] = [receipt[name] for name in _SIGNED]
    if "claimed" in receipt:
        claimed = receipt["claimed"]
        fields += [claimed["steps"], claimed["tokens"], claimed["form"], claimed["codec"]]
    return f"heliotrope receipt\n{signed_list(fields)}"


def is_genuine(receipt: Receipt, signature: str, host_key: str) -> bool:
    """Verify the host's signature on the receipt and the island's signature on its update."""
    if not is_signed_by(host_key, receipt_text(receipt), signature):
        return False
    if "claimed" not in receipt:
        return True
    signed_update = update_text(receipt["run"], {**receipt, **receipt["claimed"]}, receipt["hash"])
    return is_signed_by(receipt["key"], signed_update, receipt["handedIn"])
