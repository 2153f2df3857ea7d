"""Training statistics since the island started, for progress reports and the local log."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from heliotrope import _platform
from heliotrope.island.shared_memory import SharedCounters

# Interval between progress reports to the coordinator.
_REPORT_S = 0.4
# Interval between progress lines in the local log.
_LOG_INTERVAL_S = 60.0
_MAX_LOSS = 1e300
# Default limit on tokens per step for a user-defined training loop.
_MAX_EXTERNAL_TOKENS = 2**24


@dataclass(frozen=True, slots=True)
class Trained:
    steps: int
    tokens: int
    compute_s: float


class Progress:
    def __init__(self, board: SharedCounters) -> None:
        self._counters = board
        self._seen = Trained(0, 0, 0.0)
        self._unit = "tokens"
        self._max_per_step = 0
        self._warned_too_many = False
        self._warned_zero = False
        self._tokens_per_s = 0.0
        self._wait_s = 0.0
        self._exchange_s = 0.0
        self._evaluate_s = 0.0
        self._reported_s = 0.0
        self._logged_s = 0.0

    def begin(self, job: Mapping[str, Any]) -> None:
        self._unit = _unit_of(job)
        self._max_per_step = max_tokens_per_step(job)

    def trained(self) -> Trained | None:
        """Training done since the previous call; None if there was none."""
        counters, seen = self._counters, self._seen
        now = Trained(counters.steps, counters.tokens, counters.compute_s)
        if now.steps == seen.steps:
            return None
        self._seen = now
        work = Trained(now.steps - seen.steps, now.tokens - seen.tokens, now.compute_s - seen.compute_s)
        # A coarse clock can report zero elapsed time.
        if work.compute_s > 0:
            self._tokens_per_s = work.tokens / work.compute_s
        return work

    def counted(self, work: Trained, say: Callable[[str], None]) -> int:
        """Tokens that count toward the merge weight: at most the run's batch size per step."""
        if work.tokens == 0 and not self._warned_zero:
            self._warned_zero = True
            say(
                f"steps report 0 {self._unit}, so this island has little weight in merges: pass tokens= to "
                "join()"
            )
        limit = work.steps * self._max_per_step
        if work.tokens > limit and not self._warned_too_many:
            self._warned_too_many = True
            say(
                f"a step here has {work.tokens // work.steps:,} {self._unit}; the run counts only "
                f"{self._max_per_step:,} of them, its own batch size"
            )
        return min(work.tokens, limit)

    @property
    def tokens_per_s(self) -> float:
        """Throughput of the latest steps; 0 before the first."""
        return self._tokens_per_s

    def waited(self, seconds: float) -> None:
        self._wait_s += seconds

    def exchanged(self, seconds: float) -> None:
        self._exchange_s += seconds

    def evaluated(self, seconds: float) -> None:
        self._evaluate_s += seconds

    @property
    def is_report_due(self) -> bool:
        return time.monotonic() - self._reported_s >= _REPORT_S

    def _step(self, place: int) -> int:
        """The step of the latest loss. The training loop may be ahead of `place`."""
        return place + self._counters.steps - self._seen.steps

    def report(self, place: int) -> dict[str, Any]:
        """The fields of the `progress` message."""
        counters = self._counters
        self._reported_s = time.monotonic()
        rate = counters.learning_rate
        has_rate = counters.tokens > 0 and 0 <= rate <= _MAX_LOSS
        return {
            "step": self._step(place),
            "tokens": counters.tokens,
            "loss": max(-_MAX_LOSS, min(_MAX_LOSS, counters.loss)),
            "gradNorm": min(_MAX_LOSS, counters.grad_norm),
            **({"learningRate": rate} if has_rate else {}),
            "skippedSteps": counters.skipped_steps,
            "tokensPerS": self._tokens_per_s,
            "computeS": counters.compute_s,
            "waitS": self._wait_s,
            "exchangeS": self._exchange_s,
            "evaluateS": self._evaluate_s,
            "cpuS": counters.cpu_s,
            "peakMemoryBytes": self._counters.peak_bytes + _platform.peak_memory_bytes(),
        }

    def news_for_owner(self, place: int) -> str | None:
        """A progress line for the local log, if one is due."""
        if self._reported_s - self._logged_s < _LOG_INTERVAL_S or self._tokens_per_s == 0:
            return None
        self._logged_s = self._reported_s
        loss = "" if self._counters.loss == 0 else f" · loss {self._counters.loss:.4f}"
        return f"step {self._step(place)}{loss} · {self._tokens_per_s:,.0f} {self._unit}/s"

    @property
    def summary(self) -> str | None:
        steps, tokens = self._counters.steps, self._counters.tokens
        if steps == 0:
            return None
        plural = "" if steps == 1 else "s"
        seconds = f"{self._counters.compute_s:,.0f} s of compute time"
        return f"trained {steps:,} step{plural} on {tokens:,} {self._unit}, in {seconds}"


def _is_external(job: Mapping[str, Any]) -> bool:
    return bool(job["model"]["architecture"] == "external")


def _unit_of(job: Mapping[str, Any]) -> str:
    """The unit in which the run counts work: tokens or examples."""
    if _is_external(job):
        return str(job["model"].get("unit", "tokens"))
    return "tokens" if "paths" in job["data"] else "examples"


def max_tokens_per_step(job: Mapping[str, Any]) -> int:
    """Maximum tokens or examples per step that the coordinator accepts."""
    if _is_external(job):
        return int(job["model"].get("tokensPerStep", _MAX_EXTERNAL_TOKENS))
    return int(job["batch"] * (job["context"] if "paths" in job["data"] else 1))
