"""What the exchange process asks of the training process, between two of its steps.

The training process asks only when the board says so, or when as many steps are taken as it was allowed; it
then does what it is told until it is told to go on.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.island.clocks import Clock
from heliotrope.island.shared import Floats


@dataclass(frozen=True, slots=True)
class Options:
    """What the exchange process is started with."""

    link: str
    name: str
    # Folder of the island's key, receipts and checkpoints.
    state: Path
    evaluates: bool
    threads: int
    device: str
    # What runs it: "process", or "cluster" for several ranks.
    host: str
    patience_s: float
    # How long its training loop may take for a step.
    step_timeout_s: float
    # The owner's site file, whose rules it keeps; None where it may always train.
    site: Path | None = None
    quiet: bool = False
    # Whether its loop has a model of its own, which it can describe to a run.
    describes: bool = False


@dataclass(frozen=True, slots=True)
class HostWeights:
    """What the host says of `model.weights` before an island describes its model."""

    are_named: bool = False
    # The text of their config.json.
    config: str | None = None


@dataclass(frozen=True, slots=True)
class Evaluation:
    # Summed over tokens (or examples): cross-entropy in nats, or squared error.
    loss_sum: float
    tokens: int
    # Of a classifier: examples that were right.
    correct: int | None = None


@dataclass(frozen=True, slots=True)
class Work:
    """What was trained since the last time. Loss and norm are the newest; 0 where nobody says them."""

    tokens: int
    loss: float = 0.0
    grad_norm: float = 0.0
    skipped_steps: int = 0


class Trainer(Protocol):
    """What the exchange process asks for. Arrays are a fragment's numbers, laid end to end as the manifest
    says."""

    def write_model(self, file: Path) -> None:
        """Writes what is trained into a safetensors file: the run begins with it.

        :raises HelioError: HELIO-4006 when it has no model of its own"""

    def write_description(self, file: Path, weights: HostWeights, names: tuple[str, ...]) -> None:
        """Writes a safetensors file with the description of its model, and the named saved tensors."""

    def prepare(self, assignment: Assignment) -> None:
        """:raises HelioError: HELIO-4006 when its model is not the one that the fragments are made of"""

    def read(self, fragment: int, into: Floats) -> bool:
        """Copies where it is with a fragment. :returns: whether the copy is there; else `Copied` follows when
        it is"""

    def take(self, fragment: int, parameters: Floats, share: float, moved_from: Floats | None) -> None:
        """Takes global parameters: θ ← share · θ + (1 − share) · global, or θ ← global + (θ − moved_from)."""

    def evaluate(self, parameters: tuple[Floats, ...], part: int, of: int) -> Evaluation:
        """Measures the given global parameters on a part of the held-out data, and trains on from where it
        was."""

    def renew(self, base_url: str, data_offer: Mapping[str, Any]) -> None:
        """The coordinator said anew where the run's data are, on another connection."""

    def go_to(self, place: int) -> int:
        """Moves ahead in schedule and data. :returns: where it is now"""

    def save(self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...]) -> None:
        """Keeps all that it needs to go on from here: its own state, the clocks, and the exchange's arrays.

        :param checkpoint: the run's name for it; None when its user asks for it"""

    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...]
    ) -> tuple[Clock, ...] | None:
        """Goes on from its own checkpoint, the named or the newest, and fills in the exchange's arrays.

        :returns: the clocks where the global fragments have not moved since; None where they have, or there
            is none: then it is given the global ones"""


# What goes over the pipe.


@dataclass(frozen=True, slots=True)
class Call:
    """One of the trainer's methods. Arrays are named by their number (:class:`Shared`)."""

    method: str
    arguments: tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class Shared:
    """An array of shared memory, by the number that it was shown with."""

    number: int


@dataclass(frozen=True, slots=True)
class Show:
    """A new array of shared memory follows."""

    number: int
    elements: int


@dataclass(frozen=True, slots=True)
class Go:
    """Train, for so many steps at most before asking."""

    steps: int
    # The run's place: steps that it has merged, and that this island has taken since.
    place: int


@dataclass(frozen=True, slots=True)
class Over:
    """The island's part is over: `finished`, `interrupted`, `failed`, or an error."""

    reason: str
    error: HelioError | None = None


@dataclass(frozen=True, slots=True)
class Done:
    value: Any = None
    error: HelioError | None = None


@dataclass(frozen=True, slots=True)
class Asks:
    """The training process is between two steps, and does what it is told."""

    # Whether its user wants the island's state for a checkpoint of his own.
    saves: bool = False


@dataclass(frozen=True, slots=True)
class Copied:
    fragment: int


@dataclass(frozen=True, slots=True)
class Leave:
    reason: str


Order = Call | Show | Go | Over
Answer = Done | Asks | Copied | Leave
