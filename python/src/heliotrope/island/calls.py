"""The RPC protocol between the exchange process and the training process.

Calls run between two optimizer steps. The training process polls only when the shared-memory flag is set or
its step budget is used up. It then executes calls until it receives `Go`.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, Protocol

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.island.clocks import Clock, RoundRanges
from heliotrope.island.partition import Partition
from heliotrope.island.shared_memory import Floats
from heliotrope.privacy.accountant import NoisySteps
from heliotrope.privacy.data_sets import DataSet


@dataclass(frozen=True, slots=True)
class Options:
    """Startup options of the exchange process."""

    link: str
    name: str
    # Folder of the island's key, receipts and checkpoints.
    state: Path
    evaluates: bool
    threads: int
    device: str
    # Kind of island: "process", or "cluster" for multiple ranks.
    host: str
    reconnect_timeout_s: float
    # Timeout for one step of the training loop.
    step_timeout_s: float
    # Site file with the owner's energy policy; None to train at all times.
    site: Path | None = None
    quiet: bool = False
    # Whether the training loop has its own model, which it can describe to the host.
    describes: bool = False
    # The site's own data, as the privacy ledger knows it. None if the island trains on the host's.
    data: DataSet | None = None
    # Whether the loop trains with DP-SGD, so that `Trainer.noisy_steps` accounts for its updates.
    adds_noise: bool = False
    requires_masking: bool = False
    # Whether the trainer reads the host's data at any position (`Trainer.follow_ranges`).
    follows_ranges: bool = False
    # The number of ranks that can own slices.
    ranks: int = 1
    # The owner's consent to send a federation updates that neither masks nor noise protect.
    allows_unmasked: bool = False


@dataclass(frozen=True, slots=True)
class HostWeights:
    """The run's `model.weights` setting, as the host reports it before an island describes its model."""

    are_named: bool = False
    # Contents of the config.json that belongs to those weights.
    config: str | None = None
    # Whether the run or the site protects updates. The initial weights that an island uploads are not.
    is_protected: bool = False


@dataclass(frozen=True, slots=True)
class Evaluation:
    # Summed over tokens (or examples): cross-entropy in nats, or squared error.
    loss_sum: float
    tokens: int
    # Classifiers only: number of correct predictions.
    correct: int | None = None
    # With a frozen base: how it is held, as in the `evaluated` message.
    base: Mapping[str, Any] | None = None


@dataclass(frozen=True, slots=True)
class Work:
    """Training since the previous report.

    Loss and gradient norm are the latest values, or 0 if unreported.
    """

    tokens: int
    loss: float = 0.0
    grad_norm: float = 0.0
    skipped_steps: int = 0
    # NaN if it is unknown.
    learning_rate: float = math.nan


# The parameters from which local progress is measured: the last snapshot, or the last applied version.
Origin = Literal["handing-in", "receipt"]


class Trainer(Protocol):
    """Methods that the exchange process calls.

    Each array has rank 0's slices of a fragment, which is flattened in manifest order. The other ranks use
    the corresponding arrays of their own `SliceOwner`.
    """

    def write_model(self, file: Path) -> None:
        """Write the trainable parameters to a safetensors file, as the run's initial model.

        :raises HelioError: HELIO-4006 if the trainer has no model of its own
        """

    def write_description(self, file: Path, weights: HostWeights, names: tuple[str, ...]) -> None:
        """Write a safetensors file with the model's description and the named tensors."""

    def prepare(self, assignment: Assignment) -> None:
        """Set up for the run. Raises HELIO-4006 if the local model does not match the run's fragments."""

    def assign_slices(self, partition: Partition) -> None:
        """Say which rank owns each slice. Until then, rank 0 owns whole fragments."""

    def read(self, fragment: int, into: Floats) -> bool:
        """Copy a fragment's current parameters.

        Returns False if the copy is asynchronous; `Copied` follows.
        """

    def take(
        self,
        fragment: int,
        parameters: Floats,
        share: float,
        moved_from: Floats | None,
        origin: Origin = "receipt",
    ) -> None:
        """Apply global parameters: θ ← share · θ + (1 − share) · global, or θ ← global + (θ − moved_from)."""

    def evaluate(self, parameters: tuple[Floats, ...], part: int, of: int) -> Evaluation:
        """Evaluate global parameters on one part of the held-out data, then restore the local parameters."""

    def count_examples(self) -> int | None:
        """The number of training rows, images, records or packed sequences; None if it is unknown."""

    def noisy_steps(self) -> list[NoisySteps]:
        """Every DP-SGD step so far. Called only with `Options.adds_noise`."""

    def review(self, job: Mapping[str, Any]) -> None:
        """Raise HelioError if the run's model cannot be built or fit. Called before it is downloaded."""

    def renew(self, base_url: str, data_offer: Mapping[str, Any]) -> None:
        """Update the location of the run's data after a reconnect."""

    def go_to(self, place: int, data_lead: int = 0) -> int:
        """Fast-forward the learning rate schedule and the data to step `place`.

        Returns the resulting step.
        """

    def follow_ranges(self, assigned: RoundRanges, steps: int, place: int) -> None:
        """Continue at step `place`, after the first `steps` batches of the assigned ranges."""

    def save(self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...]) -> None:
        """Checkpoint the trainer's state, the fragment clocks and the codec state.

        :param checkpoint: the run's name for the checkpoint; None if the user's loop requested it
        """

    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...]
    ) -> tuple[Clock, ...] | None:
        """Load the named or latest local checkpoint and fill in the codec state.

        :returns: the clocks, if the global fragments are unchanged since the checkpoint. Otherwise, or
            without a checkpoint, None: the trainer then receives the global parameters.
        """


# Messages on the pipe.


@dataclass(frozen=True, slots=True)
class Call:
    """Call a `Trainer` method. Arrays are passed by id (:class:`Shared`)."""

    method: str
    arguments: tuple[Any, ...]

    @property
    def writes_first_model(self) -> bool:
        return self.method == "write_model" or (
            self.method == "write_description" and bool(self.arguments[2])
        )


@dataclass(frozen=True, slots=True)
class Shared:
    """Reference to a shared-memory array, by the id under which it was announced."""

    number: int


@dataclass(frozen=True, slots=True)
class ShareArray:
    """Announces a new shared-memory array. Its file descriptor follows."""

    number: int
    elements: int


@dataclass(frozen=True, slots=True)
class Go:
    """Resume training for at most `steps` steps before polling again."""

    steps: int
    # The run's step: merged steps plus this island's steps since then.
    place: int


@dataclass(frozen=True, slots=True)
class Finished:
    """The island has left the run: `finished`, `interrupted`, `failed`, or an error."""

    reason: str
    error: HelioError | None = None


@dataclass(frozen=True, slots=True)
class CallResult:
    value: Any = None
    error: HelioError | None = None


@dataclass(frozen=True, slots=True)
class Poll:
    """The training process is between two steps and ready for calls."""

    # Whether the user's loop wants the island's state for its own checkpoint.
    saves: bool = False


@dataclass(frozen=True, slots=True)
class Copied:
    fragment: int


@dataclass(frozen=True, slots=True)
class Leave:
    reason: str


@dataclass(frozen=True, slots=True)
class OwnerCall:
    """Call a `SliceOwner` method on another rank. It is forwarded and executed during training."""

    number: int
    rank: int
    method: str
    arguments: tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class OwnerResult:
    number: int
    value: Any = None
    error: HelioError | None = None


@dataclass(frozen=True, slots=True)
class RankFailed:
    error: HelioError


Command = Call | ShareArray | Go | Finished | OwnerCall
Reply = CallResult | Poll | Copied | Leave | OwnerResult | RankFailed
