"""Control messages: JSON objects, each with a `kind`, named and typed as docs/reference/protocol.md has them.

A field that is not known is left out, a kind that is not known is passed over: so that one side may be newer.
What must not be passed over is a capability (`versions.py`), and only sent to those who have it.
"""

import json
import re
from typing import Annotated, Any, Final, Literal, NotRequired, TypedDict, cast

from heliotrope.errors import HelioError
from heliotrope.protocol.delivery import DataOffer
from heliotrope.protocol.frames import MOST_BEGINNINGS, Counter, Hash, Signature
from heliotrope.protocol.invitation import MOST_INVITATION_CHARACTERS
from heliotrope.protocol.manifest import FragmentNumber, Manifest
from heliotrope.protocol.receipts import IslandName, Key, Receipt, Run
from heliotrope.protocol.schema import Limits, Malformed, UnknownKind, checker
from heliotrope.protocol.standing import Sentence, Standing

MOST_ISLAND_CHARACTERS: Final = 256 * 1024
"""Longest message of an island."""
MOST_WELCOME_BYTES: Final = 16 * 1024 * 1024
"""Longest message of a coordinator: its welcome names every tensor of the model."""

Capabilities = Annotated[list[Annotated[str, Limits(most=64)]], Limits(most=64)]
CheckpointName = Annotated[str, Limits(pattern="[a-z0-9-]{1,64}")]
_Seconds = Annotated[float, Limits(0, 1e12)]
_Positive = Annotated[int, Limits(1)]


def island_path(run: str | None) -> str:
    """Where islands connect. `run` is the name of the run's folder; None: the only one that is there."""
    return "/v1/run" if run is None else f"/v1/runs/{run}/island"


class BeginningSaid(TypedDict):
    """The first `bytes` of the payload with this hash are there: sent again, it may go on from them."""

    hash: Hash
    bytes: _Positive


Beginnings = Annotated[list[BeginningSaid], Limits(most=MOST_BEGINNINGS)]


# What the coordinator says.


class Challenge(TypedDict):
    """The first message on every connection: the island signs `nonce`."""

    kind: Literal["challenge"]
    protocol: Counter
    oldest: NotRequired[Counter]
    nonce: Annotated[str, Limits(pattern="[A-Za-z0-9_-]{22,64}")]
    run: NotRequired[Run]
    model: NotRequired[Annotated[str, Limits(most=32)]]


class StandingTold(Standing):
    """Where the coordinator has this island, and why."""

    kind: Literal["standing"]


class Admitted(TypedDict):
    """The island is let in. After `leaseS` seconds of silence either side gives the other up."""

    kind: Literal["admitted"]
    protocol: Counter
    capabilities: Capabilities
    run: Run
    leaseS: Annotated[float, Limits(5e-324)]


class Alive(TypedDict):
    """Of either side: it is there."""

    kind: Literal["alive"]


class Shard(TypedDict):
    index: Counter
    count: _Positive


class Welcome(TypedDict):
    """The state of the run. `job` is the resolved run file: whoever reads it checks what it uses.

    `fragments` are those that are sent next, whole. `restore` names a checkpoint to go on from.
    """

    kind: Literal["welcome"]
    run: Run
    job: dict[str, object]
    manifest: Manifest
    hostKey: Key
    data: DataOffer
    shard: Shard
    fragments: Annotated[list[FragmentNumber], Limits(most=1_000)]
    restore: CheckpointName | None
    beginnings: Beginnings


class Start(TypedDict):
    kind: Literal["start"]


class Place(TypedDict):
    """Comes before a transfer of that version of the fragment, and is this island's alone.

    After `stepsUntilDue` steps the fragment is due. `round` is the island's newest that the coordinator has.
    """

    kind: Literal["place"]
    fragment: FragmentNumber
    version: Counter
    stepsUntilDue: Counter
    round: Counter


class Missing(TypedDict):
    """The answer to a `fetch` of what is not there."""

    kind: Literal["missing"]
    hash: Hash


class ReceiptTold(TypedDict):
    """What was merged of the island's work, signed by the host."""

    kind: Literal["receipt"]
    receipt: Receipt
    signature: Signature


class Paused(TypedDict):
    """The host pauses the run, and will end the connection: no step more until `start` comes on another."""

    kind: Literal["paused"]


class Wait(TypedDict):
    """Others train this round: it holds until `start`, and begins with the newest model that it was sent."""

    kind: Literal["wait"]


class Pull(TypedDict):
    kind: Literal["pull"]
    fragment: FragmentNumber
    version: Counter


class Evaluate(TypedDict):
    kind: Literal["evaluate"]
    evaluation: Counter
    parts: Annotated[list[Counter], Limits(most=1_000)]
    of: _Positive


class Checkpoint(TypedDict):
    kind: Literal["checkpoint"]
    checkpoint: CheckpointName


class Stop(TypedDict):
    kind: Literal["stop"]
    reason: Literal["finished", "interrupted", "failed"]


class Refused(TypedDict):
    """The last message on a connection. With `retryAfterS` it is not final."""

    kind: Literal["refused"]
    code: Annotated[str, Limits(most=16)]
    what: Sentence
    remedy: Sentence
    retryAfterS: NotRequired[Annotated[float, Limits(0)]]


# The coordinator will not have this island; it is banned; no version is known to both. Asking again changes
# nothing.
_FINAL: Final = ("HELIO-4003", "HELIO-4005", "HELIO-4006")
MODEL_AWAITED: Final = "HELIO-4010"
"""The code of a refusal that an island can help with: the run has no model yet."""


def is_final(refused: Refused) -> bool:
    """Whether it is the coordinator's last word. Of others the cause may pass, such as a limit."""
    return "retryAfterS" not in refused and refused["code"] in _FINAL


CoordinatorMessage = (
    Challenge
    | StandingTold
    | Admitted
    | Alive
    | Welcome
    | Start
    | Place
    | Missing
    | ReceiptTold
    | Paused
    | Wait
    | Pull
    | Evaluate
    | Checkpoint
    | Stop
    | Refused
)


# What an island says.


class Engine(TypedDict):
    """Where it computes, and which operators its device leaves to the processor."""

    device: Annotated[str, Limits(most=32)]
    onProcessor: Annotated[list[Annotated[str, Limits(most=64)]], Limits(most=256)]


class MapPlace(TypedDict):
    """Where an island is, for the run's map: as exactly as its owner lets others know."""

    latitudeDeg: Annotated[float, Limits(-90, 90)]
    longitudeDeg: Annotated[float, Limits(-180, 180)]
    withinKm: Annotated[float, Limits(0, 20_000)]


class Hello(TypedDict):
    """`signature` is of `hello_text`. Who is known to the run, or asks to join, has no `invitation`."""

    kind: Literal["hello"]
    protocol: Counter
    oldest: Counter
    capabilities: Capabilities
    island: IslandName
    key: Key
    signature: Signature
    invitation: Annotated[str, Limits(most=MOST_INVITATION_CHARACTERS)] | None
    software: Annotated[str, Limits(most=64)]
    threads: Annotated[int, Limits(1, 4096)]
    host: Literal["process", "tab", "cluster"]
    evaluates: bool
    place: NotRequired[MapPlace]
    engine: Engine


class Held(TypedDict):
    """Of a fragment: the version it trains from, the newest it has, its round, and the hash of the newest."""

    version: Counter
    newest: Counter
    round: Counter
    hash: Hash


class Resume(TypedDict):
    """The run that it has parameters of, and where it is with each fragment; None and empty if it is new."""

    kind: Literal["resume"]
    run: Run | None
    holds: Annotated[list[Held], Limits(most=1_000)]
    beginnings: Beginnings


class Ready(TypedDict):
    kind: Literal["ready"]
    restored: CheckpointName | None


class Progress(TypedDict):
    """Counters since its process began. `skippedSteps` had a gradient that was not finite."""

    kind: Literal["progress"]
    step: Counter
    tokens: Counter
    loss: float
    gradNorm: float
    skippedSteps: Counter
    tokensPerS: Annotated[float, Limits(0)]
    computeS: _Seconds
    waitS: _Seconds
    exchangeS: _Seconds
    evaluateS: _Seconds
    cpuS: _Seconds
    peakMemoryBytes: Counter


class Due(TypedDict):
    """`slackMs`: how long it can train on before it holds."""

    kind: Literal["due"]
    fragment: FragmentNumber
    version: Counter
    slackMs: Annotated[float, Limits(0, 1e9)]


class Evaluated(TypedDict):
    """`correct`, of a classifier, counts the examples that were right."""

    kind: Literal["evaluated"]
    evaluation: Counter
    part: Counter
    lossSum: Annotated[float, Limits(0)]
    tokens: Counter
    correct: NotRequired[Counter]


class Saved(TypedDict):
    kind: Literal["saved"]
    checkpoint: CheckpointName


class DueVersion(TypedDict):
    fragment: FragmentNumber
    version: Counter


class StandingSaid(Standing):
    """Where it is, and why. When it goes away, `due` names the fragments of which it has steps to hand in."""

    kind: Literal["standing"]
    due: NotRequired[Annotated[list[DueVersion], Limits(most=1_000)]]


class Leaving(TypedDict):
    kind: Literal["leaving"]
    reason: Sentence


IslandMessage = Hello | Resume | Ready | Progress | Due | Evaluated | Saved | StandingSaid | Alive | Leaving


def read_coordinator_message(text: str) -> CoordinatorMessage | None:
    """None for a kind that this version does not know. Raises HELIO-4004 when it is malformed."""
    return cast(CoordinatorMessage | None, _read(CoordinatorMessage, text, MOST_WELCOME_BYTES))


def read_island_message(text: str) -> IslandMessage | None:
    """None for a kind that this version does not know. Raises HELIO-4004 when it is malformed."""
    return cast(IslandMessage | None, _read(IslandMessage, text, MOST_ISLAND_CHARACTERS))


def _read(union: Any, text: str, most_characters: int) -> object:
    if len(text) > most_characters:
        raise _malformed(f"{len(text)} characters, more than {most_characters}")
    try:
        # What Python reads beside JSON, such as NaN, is no number anywhere else.
        message = json.loads(text, parse_constant=_refuse_constant)
    except (ValueError, RecursionError):
        raise _malformed("it is not JSON") from None
    try:
        return checker(union)(message)
    except UnknownKind as fault:
        if fault.path == ("kind",) and re.fullmatch("[a-z][a-z0-9-]{0,31}", message["kind"]):
            return None
        raise _malformed(str(fault)) from None
    except Malformed as fault:
        raise _malformed(str(fault)) from None


def _refuse_constant(name: str) -> object:
    raise ValueError(f"{name} is not JSON")


def _malformed(detail: str) -> HelioError:
    return HelioError(
        "HELIO-4004",
        f"A control message is malformed: {detail}.",
        "The connection is closed; the island connects again by itself.",
    )
