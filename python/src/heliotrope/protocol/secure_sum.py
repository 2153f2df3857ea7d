"""Message parts and signed texts of secure aggregation. `heliotrope.privacy` implements the cryptography."""

from collections.abc import Sequence
from typing import Annotated, Final, NotRequired, TypedDict

from heliotrope.protocol.frames import Counter, Hash, Signature
from heliotrope.protocol.identity import canonical_json
from heliotrope.protocol.receipts import IslandName, Key
from heliotrope.protocol.schema import Limits

MAX_SUM_SITES: Final = 2_000
MAX_COMPLETE_SITES: Final = 128
"""Up to this many sites, every pair shares a mask. In larger sums only neighbors in a sparse graph do."""
MAX_COMMITTEE: Final = 10
"""Number of sites that hold secret shares while every pair of sites shares a mask."""
ANSWER_PART_BYTES: Final = 256 * 1024
"""Maximum bytes of a committee member's reply per message."""
SEED_BYTES: Final = 32
"""Size of a mask seed, of a secret share of it, and of its hash."""

# A site has at most 177 seeds. Encryption adds 28 bytes, and base64url a third.
SeedBytes = Annotated[str, Limits(most=7_590, pattern="[A-Za-z0-9_-]*")]
AnswerPart = Annotated[str, Limits(most=349_526, pattern="[A-Za-z0-9_-]*")]
SessionId = Annotated[str, Limits(pattern="[0-9a-z-]{1,64}")]
_Positive = Annotated[float, Limits(5e-324)]


class MaskingKey(TypedDict):
    """An island's public X25519 key, signed by its identity so that the coordinator cannot substitute it."""

    masking: Key
    signature: Signature


class Site(MaskingKey):
    island: IslandName
    key: Key


class Sum(TypedDict):
    """One attempt at one merge. `wholeWeight` and `wholeExamples` are those of a site with weight 1."""

    session: SessionId
    sites: Annotated[list[Site], Limits(most=MAX_SUM_SITES)]
    wholeWeight: _Positive
    wholeExamples: NotRequired[_Positive]
    clipScale: NotRequired[Annotated[float, Limits(1e-6, 1e6)]]


class Contributor(TypedDict):
    """A site whose update is in the sum: its index in `sites`, and the round that it uploaded."""

    site: Counter
    round: Counter


class SignedWork(TypedDict):
    version: Counter
    steps: Counter
    tokens: Counter
    hash: Hash
    signature: Signature


class SealedContributor(Contributor):
    """A contributor, with its signed step count and the shares that it encrypted for one committee member."""

    sealed: SeedBytes
    work: SignedWork


class WitnessSignature(TypedDict):
    site: Counter
    signature: Signature


def masking_key_text(run: str, island: str, masking: str) -> str:
    return f"heliotrope masking key\n{run}\n{island}\n{masking}"


def sum_text(run: str, fragment: int, version: int, sum_: Sum, holders: str | None) -> str:
    """The text that describes a sum. Every mask and encrypted share is bound to its hash."""
    sites = [[site["island"], site["key"], site["masking"]] for site in sum_["sites"]]
    optional = [each for each in (holders, sum_.get("clipScale")) if each is not None]
    fields = [run, fragment, version, sum_["session"], sum_["wholeWeight"], sites, *optional]
    if "wholeExamples" in sum_:
        fields += ["wholeExamples", sum_["wholeExamples"]]
    return f"heliotrope sum\n{canonical_json(fields)}"


def unmask_text(run: str, fragment: int, session: str, contributors: Sequence[Contributor]) -> str:
    """The text that the host signs to request unmasking. It commits the host to one contributor list."""
    return f"heliotrope unmask\n{_list_text(run, fragment, session, contributors)}"


def witness_text(run: str, fragment: int, session: str, contributors: Sequence[Contributor]) -> str:
    """The text that a site signs to confirm that it has seen no other list or sum for the same work."""
    return f"heliotrope witness\n{_list_text(run, fragment, session, contributors)}"


def _list_text(run: str, fragment: int, session: str, contributors: Sequence[Contributor]) -> str:
    return canonical_json([run, fragment, session, [[each["site"], each["round"]] for each in contributors]])
