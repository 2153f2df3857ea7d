"""Control messages: JSON objects tagged by `kind`, with the fields that docs/reference/protocol.md specifies.

Unknown fields and kinds are ignored, so that either side can be newer. A message that must not be ignored
needs a capability (`versions.py`) and is sent only to peers that have it.
"""

import json
import re
from typing import Annotated, Any, Final, Literal, NotRequired, TypedDict, cast

from heliotrope.errors import HelioError
from heliotrope.protocol.delivery import DataOffer
from heliotrope.protocol.frames import MAX_PARTIAL_TRANSFERS, Counter, Hash, Signature
from heliotrope.protocol.invitation import MAX_INVITATION_CHARACTERS
from heliotrope.protocol.manifest import FragmentNumber, Manifest, NumberCodec
from heliotrope.protocol.receipts import IslandName, Key, Receipt, Run
from heliotrope.protocol.schema import Limits, Malformed, UnknownKind, checker
from heliotrope.protocol.secure_sum import (
    MAX_COMPLETE_SITES,
    MAX_SUM_SITES,
    AnswerPart,
    Contributor,
    MaskingKey,
    SealedContributor,
    SeedBytes,
    SessionId,
    Sum,
    WitnessSignature,
)
from heliotrope.protocol.slices import (
    DownloadBegin,
    DownloadEnd,
    DownloadSlice,
    UploadBegin,
    UploadEnd,
    UploadSlice,
    UploadUrls,
)
from heliotrope.protocol.status import Sentence, Status

MAX_ISLAND_CHARACTERS: Final = 256 * 1024
"""Size limit for an island's messages."""
MAX_WELCOME_BYTES: Final = 16 * 1024 * 1024
"""Size limit for the coordinator's messages. `welcome` lists every tensor of the model."""

Capabilities = Annotated[list[Annotated[str, Limits(most=64)]], Limits(most=64)]
CheckpointName = Annotated[str, Limits(pattern="[a-z0-9-]{1,64}")]
_Seconds = Annotated[float, Limits(0, 1e12)]
_Positive = Annotated[int, Limits(1)]


def island_path(run: str | None) -> str:
    """URL path at which islands connect. `run` is the run folder's name; None selects the host's only run."""
    return "/v1/run" if run is None else f"/v1/runs/{run}/island"


class PartialTransferInfo(TypedDict):
    """The receiver has the first `bytes` of the payload with this hash, so a transfer can resume there."""

    hash: Hash
    bytes: _Positive


PartialTransfers = Annotated[list[PartialTransferInfo], Limits(most=MAX_PARTIAL_TRANSFERS)]


# Coordinator → island.


class Challenge(TypedDict):
    """The first message on every connection: the island signs `nonce`."""

    kind: Literal["challenge"]
    protocol: Counter
    oldest: NotRequired[Counter]
    nonce: Annotated[str, Limits(pattern="[A-Za-z0-9_-]{22,64}")]
    run: NotRequired[Run]
    model: NotRequired[Annotated[str, Limits(most=32)]]
    # The run uses secure aggregation, so `hello` must include a masking key.
    secure: NotRequired[bool]


class CoordinatorStatus(Status):
    """The island's status as the coordinator sees it."""

    kind: Literal["standing"]


class Preview(TypedDict):
    """The run, before any download (capability `preview`)."""

    job: dict[str, object]


class Admitted(TypedDict):
    """The island is admitted. `leaseS` is the heartbeat timeout for both sides."""

    kind: Literal["admitted"]
    protocol: Counter
    capabilities: Capabilities
    run: Run
    leaseS: Annotated[float, Limits(5e-324)]
    preview: NotRequired[Preview]


class Alive(TypedDict):
    """Heartbeat, sent by both sides."""

    kind: Literal["alive"]


class Shard(TypedDict):
    index: Counter
    count: _Positive


class Welcome(TypedDict):
    """The run's state. `job` is the resolved run file; readers validate the keys that they use.

    `fragments` lists the full fragments that follow. `restore` names a checkpoint to resume from.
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
    beginnings: PartialTransfers


class Start(TypedDict):
    kind: Literal["start"]


_Ranges = Annotated[list[Annotated[list[Counter], Limits(2, 2)]], Limits(most=1_024)]
_Stride = Annotated[float, Limits(0)]


class Place(TypedDict):
    """This island's position in a fragment's rounds, sent before the transfer of that version.

    The fragment is due after `stepsUntilDue` steps. `round` is the island's latest round that the coordinator
    has. The island may train `overlapSteps` more during the next merge, and keep them. It reads its
    data `dataLead` steps ahead of the run's step or, with `ranges`, as in `Lease`. `overlapScale` is the
    share of its overlapped progress that it keeps on top of this version.
    """

    kind: Literal["place"]
    fragment: FragmentNumber
    version: Counter
    stepsUntilDue: Counter
    round: Counter
    overlapSteps: NotRequired[Counter]
    dataLead: NotRequired[int]
    ranges: NotRequired[_Ranges]
    scheduleStride: NotRequired[_Stride]
    rateFactor: NotRequired[_Stride]
    overlapScale: NotRequired[Annotated[float, Limits(0, 1)]]


class Lease(TypedDict):
    """Replaces these fields of `place` for the version that the island trains from.

    `ranges` are the round's batches, then some of the next round's. The learning rate schedule advances
    `scheduleStride` steps with each step of this island, and `rateFactor` multiplies the learning rate.
    """

    kind: Literal["lease"]
    version: Counter
    stepsUntilDue: Counter
    ranges: _Ranges
    overlapSteps: NotRequired[Counter]
    scheduleStride: NotRequired[_Stride]
    rateFactor: NotRequired[_Stride]


class Missing(TypedDict):
    """Response to a `fetch` for an unknown hash."""

    kind: Literal["missing"]
    hash: Hash


class SignedReceipt(TypedDict):
    """A host-signed receipt for merged work."""

    kind: Literal["receipt"]
    receipt: Receipt
    signature: Signature


class Paused(TypedDict):
    """The host is pausing the run and will disconnect.

    Training resumes with `start` on a later connection.
    """

    kind: Literal["paused"]


class Wait(TypedDict):
    """The island is not sampled for this round.

    It waits for `start`, then continues from the latest model.
    """

    kind: Literal["wait"]


class LinkSettings(TypedDict):
    """The codec that the host prefers for this island's link."""

    codec: NotRequired[NumberCodec]


class Pull(TypedDict):
    kind: Literal["pull"]
    fragment: FragmentNumber
    version: Counter
    sum: NotRequired[Sum]
    thin: NotRequired[LinkSettings]


class _OfSum(TypedDict):
    fragment: FragmentNumber
    session: SessionId


class Witness(_OfSum):
    """Asks a site to confirm a secure sum's contributor list, which the host has signed."""

    kind: Literal["witness"]
    contributors: Annotated[list[Contributor], Limits(most=MAX_SUM_SITES)]
    signature: Signature


class Unmask(_OfSum):
    """Asks a committee member for the shares that remove a secure sum's remaining masks."""

    kind: Literal["unmask"]
    contributors: Annotated[list[SealedContributor], Limits(most=MAX_SUM_SITES)]
    signature: Signature
    witnesses: NotRequired[Annotated[list[WitnessSignature], Limits(most=MAX_SUM_SITES)]]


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
    """The last message on a connection. With `retryAfterS`, the island may retry."""

    kind: Literal["refused"]
    code: Annotated[str, Limits(most=16)]
    what: Sentence
    remedy: Sentence
    retryAfterS: NotRequired[Annotated[float, Limits(0)]]


# Refusals that a retry cannot fix: not admitted, banned, or no common protocol version.
_FINAL: Final = ("HELIO-4003", "HELIO-4005", "HELIO-4006")
MODEL_AWAITED: Final = "HELIO-4010"
"""Refusal code for a run that has no model yet. The island can respond by uploading one."""


def is_final(refused: Refused) -> bool:
    """Whether a refusal is permanent. Others have temporary causes, such as a rate limit."""
    return "retryAfterS" not in refused and refused["code"] in _FINAL


CoordinatorMessage = (
    Challenge
    | CoordinatorStatus
    | Admitted
    | Alive
    | Welcome
    | Start
    | Place
    | Lease
    | Missing
    | SignedReceipt
    | Paused
    | Wait
    | Pull
    | UploadUrls
    | DownloadBegin
    | DownloadSlice
    | Witness
    | Unmask
    | Evaluate
    | Checkpoint
    | Stop
    | Refused
)


# Island → coordinator.


class Engine(TypedDict):
    """The island's device, and the operators that fall back to the CPU."""

    device: Annotated[str, Limits(most=32)]
    onProcessor: Annotated[list[Annotated[str, Limits(most=64)]], Limits(most=256)]


class GeoLocation(TypedDict):
    """The island's location for the run's map, at the precision that its owner allows."""

    latitudeDeg: Annotated[float, Limits(-90, 90)]
    longitudeDeg: Annotated[float, Limits(-180, 180)]
    withinKm: Annotated[float, Limits(0, 20_000)]


class Hello(TypedDict):
    """`signature` signs `hello_text`. `invitation` is None for a known island or one requesting admission."""

    kind: Literal["hello"]
    protocol: Counter
    oldest: Counter
    capabilities: Capabilities
    island: IslandName
    key: Key
    signature: Signature
    invitation: Annotated[str, Limits(most=MAX_INVITATION_CHARACTERS)] | None
    software: Annotated[str, Limits(most=64)]
    threads: Annotated[int, Limits(1, 4096)]
    host: Literal["process", "tab", "cluster"]
    evaluates: bool
    place: NotRequired[GeoLocation]
    engine: Engine
    masking: NotRequired[MaskingKey]


class FragmentVersions(TypedDict):
    """Per fragment: the base version, the latest version, the round, and the latest version's hash."""

    version: Counter
    newest: Counter
    round: Counter
    hash: Hash


class Resume(TypedDict):
    """The run and fragment versions that the island already has; None and empty for a new island."""

    kind: Literal["resume"]
    run: Run | None
    holds: Annotated[list[FragmentVersions], Limits(most=1_000)]
    beginnings: PartialTransfers


class Ready(TypedDict):
    kind: Literal["ready"]
    restored: CheckpointName | None
    examples: NotRequired[_Positive]
    otherKeyRounds: NotRequired[Counter]


class Progress(TypedDict):
    """Counters since the process started. `skippedSteps` counts steps with non-finite gradients."""

    kind: Literal["progress"]
    step: Counter
    tokens: Counter
    loss: float
    gradNorm: float
    learningRate: NotRequired[Annotated[float, Limits(0)]]
    skippedSteps: Counter
    tokensPerS: Annotated[float, Limits(0)]
    computeS: _Seconds
    waitS: _Seconds
    exchangeS: _Seconds
    evaluateS: _Seconds
    cpuS: _Seconds
    peakMemoryBytes: Counter


class Due(TypedDict):
    """A fragment is due for a merge. `slackMs` is how long the island can train before it must wait."""

    kind: Literal["due"]
    fragment: FragmentNumber
    version: Counter
    slackMs: Annotated[float, Limits(0, 1e9)]


class Encoding(TypedDict):
    """Sent every second while the island prepares a requested update, so that the merge waits for it."""

    kind: Literal["encoding"]
    fragment: FragmentNumber


class BaseStorage(TypedDict):
    """How the island holds the frozen base of a LoRA run."""

    format: Literal["none", "int8", "rotated-int8", "nf4"]
    unquantized: NotRequired[list[str]]


class Evaluated(TypedDict):
    """Evaluation result. For a classifier, `correct` counts the correct predictions."""

    kind: Literal["evaluated"]
    evaluation: Counter
    part: Counter
    lossSum: Annotated[float, Limits(0)]
    tokens: Counter
    correct: NotRequired[Counter]
    base: NotRequired[BaseStorage]


class Saved(TypedDict):
    kind: Literal["saved"]
    checkpoint: CheckpointName


class DueVersion(TypedDict):
    fragment: FragmentNumber
    version: Counter


class IslandStatus(Status):
    """The island's status. When it pauses, `due` lists the fragments with work to upload."""

    kind: Literal["standing"]
    due: NotRequired[Annotated[list[DueVersion], Limits(most=1_000)]]


class Leaving(TypedDict):
    kind: Literal["leaving"]
    reason: Sentence


class Masking(MaskingKey):
    """The island's masking key for the next secure sum."""

    kind: Literal["masking"]


class Shares(_OfSum):
    """Precedes the masked update with this hash: the committee's encrypted shares of its mask seeds."""

    kind: Literal["shares"]
    hash: Hash
    commitments: SeedBytes
    sealed: Annotated[list[SeedBytes], Limits(most=MAX_COMPLETE_SITES)]


class Witnessed(_OfSum):
    kind: Literal["witnessed"]
    signature: Signature


class Unmasked(_OfSum):
    """A committee member's shares, or the next part of them."""

    kind: Literal["unmasked"]
    shares: AnswerPart


IslandMessage = (
    Hello
    | Resume
    | Ready
    | Progress
    | Due
    | Encoding
    | UploadBegin
    | UploadSlice
    | UploadEnd
    | DownloadEnd
    | Evaluated
    | Saved
    | IslandStatus
    | Alive
    | Leaving
    | Masking
    | Shares
    | Witnessed
    | Unmasked
)


def read_coordinator_message(text: str) -> CoordinatorMessage | None:
    """Parse a message; None for an unknown kind. Raises HELIO-4004 if it is malformed."""
    return cast(CoordinatorMessage | None, _read(CoordinatorMessage, text, MAX_WELCOME_BYTES))


def read_island_message(text: str) -> IslandMessage | None:
    """Parse a message; None for an unknown kind. Raises HELIO-4004 if it is malformed."""
    return cast(IslandMessage | None, _read(IslandMessage, text, MAX_ISLAND_CHARACTERS))


def _read(union: Any, text: str, max_characters: int) -> object:
    if len(text) > max_characters:
        raise _malformed(f"{len(text)} characters, more than {max_characters}")
    try:
        # Python's parser accepts NaN and Infinity, which are not JSON.
        message = json.loads(text, parse_constant=_refuse_constant)
    except ValueError, RecursionError:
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
        "The connection is closed; the island reconnects automatically.",
    )
