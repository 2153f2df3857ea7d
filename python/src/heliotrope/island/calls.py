"""What a training loop and its island tell each other (`src/island/node/loop/messages.ts`)."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from heliotrope.errors import HelioError


@dataclass(frozen=True, slots=True)
class Options:
    """Startup options of the island. `LoopOptions` in `messages.ts` describes them."""

    link: str
    name: str | None
    state: str | None
    evaluates: bool
    threads: int
    device: str
    ranks: int
    reconnect_timeout_s: float
    step_timeout_s: float
    has_own_model: bool
    site: str | None = None
    data: str | None = None
    quiet: bool = False
    adds_noise: bool = False
    requires_masking: bool = False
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

# A fragment's step counters, which a checkpoint stores for the island.
Clock = Mapping[str, Any]
# DP-SGD steps: the noise multiplier, the sampling rate and their number.
NoisySteps = tuple[float, float, int]


@dataclass(frozen=True, slots=True)
class Restored:
    # None if the global fragments have changed since the checkpoint.
    clocks: tuple[Clock, ...] | None


@dataclass(frozen=True, slots=True)
class BackgroundCall:
    """Calls a `SliceOwner` or the `Buffers`, also during a step."""

    id: int
    method: str
    arguments: tuple[Any, ...]


@dataclass(frozen=True, slots=True)
class Reply:
    id: int
    # Bytes become the frame's payload.
    value: Any = None
    error: HelioError | None = None
