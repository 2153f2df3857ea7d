"""The trainer of a Python island: a `Learner` that loads its own data."""

from __future__ import annotations

import json
import ssl
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from torch import Tensor
from torch.distributed import ProcessGroup

from heliotrope.assignment import Assignment
from heliotrope.builtin.base_storage import base_storage
from heliotrope.builtin.data.batches import Batch, island_seed
from heliotrope.builtin.data.island_data import IslandData
from heliotrope.builtin.data.tokenizer import tokenizer_json, vocabulary_size
from heliotrope.builtin.learner import DataShape, Learner, StepResult
from heliotrope.builtin.ranks import Ranks
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation
from heliotrope.island.clocks import RoundRanges
from heliotrope.protocol.ranges import slice_ranges

__all__ = ["BuiltinTrainer", "StepResult"]


class BuiltinTrainer:
    """One island's model, data and optimizers. Not thread-safe; all ranks must make the same calls in order.

    :param threads: CPU threads; None uses PyTorch's default
    :param own_data: local text (a file or folder) to train on instead of the run's data
    :param compile: see `Learner`, also for `exact`, `memory_bytes` and `report`
    :param ranks: the island's process group; each of n ranks computes every n-th row of the batch
    :param tls: TLS context for data downloads; None uses the system's CAs
    :param fingerprint: SHA-256 (hex) of the pinned certificate, if the invitation has one
    :raises HelioError: HELIO-4006 for an unsupported model; HELIO-4009, HELIO-4002 or HELIO-1007 for data
        errors
    """

    def __init__(
        self,
        assignment: Assignment,
        *,
        device: torch.device,
        threads: int | None = None,
        own_data: Path | None = None,
        compile: bool | None = None,
        ranks: ProcessGroup | None = None,
        tls: ssl.SSLContext | None = None,
        fingerprint: str | None = None,
        exact: bool = False,
        memory_bytes: int | None = None,
        report: Callable[[str], None] = lambda _: None,
    ) -> None:
        if threads is not None:
            torch.set_num_threads(threads)
        job = assignment.job
        _require_supported(job)
        preparation = json.loads(assignment.preparation)
        self._ranks = Ranks(ranks)
        self.learner = Learner(
            job,
            _shape_of(preparation),
            seed=island_seed(job, assignment.island),
            device=device,
            base=assignment.base,
            compile=compile,
            ranks=ranks,
            exact=exact,
            memory_bytes=memory_bytes,
            report=report,
        )
        self.model, self.parameters = self.learner.model, self.learner.parameters
        self.optimizers = self.learner.optimizers
        self._data: IslandData | None = None
        self._data_lead = 0
        self._assigned: RoundRanges | None = None
        self._assigned_steps = 0

        def open_data() -> int:
            self._data = IslandData(assignment, preparation, own_data, tls, fingerprint)
            return self._data.held_out_count

        self._held_out_count = self._ranks.of_first(open_data)

    @property
    def steps(self) -> int:
        """Position in the learning rate schedule and the data, including skipped steps."""
        return self.learner.steps

    @steps.setter
    def steps(self, steps: int) -> None:
        self.learner.steps = steps

    def count_examples(self) -> int | None:
        """The number of training examples. None for a stream, and on ranks other than the first."""
        return None if self._data is None else self._data.examples

    def go_to(self, place: int, data_lead: int = 0) -> None:
        """Move to step `place` in the learning rate schedule, and `data_lead` steps further in the data."""
        self.steps = place
        self._data_lead = data_lead
        self._assigned = None
        self.learner.schedule_lead, self.learner.rate_factor = 0.0, 1.0

    def follow_ranges(self, assigned: RoundRanges, steps: int, place: int) -> None:
        """Continue at step `place`, after the first `steps` batches of the assigned ranges."""
        self.steps, self._assigned, self._assigned_steps = place, assigned, steps
        if self._data is not None:
            self._data.expect(slice_ranges(assigned.ranges, steps))

    def has_data(self, timeout_s: float) -> bool:
        """Wait at most this long for the next step's data. Only the first rank loads any."""
        return self._data is None or self._data.has_arrived(self._next_batch(), timeout_s)

    def step(self) -> StepResult:
        """Take one optimizer step, waiting for its data if necessary.

        :raises HelioError: HELIO-2002 after too many consecutive non-finite gradients, or a data error
        """
        number = self._next_batch()
        if self._assigned is not None:
            self._assigned_steps += 1
            self.learner.schedule_lead = self._assigned_steps * (self._assigned.schedule_stride - 1)
            self.learner.rate_factor = self._assigned.rate_factor
        return self.learner.step(self._batch("training", number))

    def evaluate(self, part: int, of: int) -> Evaluation:
        """Evaluate on the held-out batches whose index modulo `of` is `part`."""
        numbers = range(part, self._held_out_count, of)
        result = self.learner.evaluate(self._batch("held_out", number) for number in numbers)
        return replace(result, base=base_storage(self.learner))

    def anchor(self, taken: Mapping[str, Tensor]) -> None:
        """See `Learner.anchor`."""
        self.learner.anchor(taken)

    def state(self) -> dict[str, Tensor | float]:
        """See `Learner.state`."""
        return self.learner.state()

    def load(self, state: Mapping[str, Tensor | float]) -> None:
        """See `Learner.load`."""
        self.learner.load(state)

    def renew_data(self, base_url: str, offer: Mapping[str, Any]) -> None:
        """Update the data location after a reconnect, which may have reached another host."""
        if self._data is not None:
            self._data.renew(base_url, offer)

    def close(self) -> None:
        """Stop the data loader's threads and connections."""
        if self._data is not None:
            self._data.close()

    def _next_batch(self) -> int:
        if self._assigned is None:
            return max(0, self.steps + self._data_lead)
        return slice_ranges(self._assigned.ranges, self._assigned_steps)[0][0]

    def _batch(self, kind: str, number: int) -> Batch:
        """Load a batch on rank 0 and broadcast it."""

        def read() -> Batch:
            assert self._data is not None
            return self._data.training(number) if kind == "training" else self._data.held_out(number)

        return self._ranks.of_first(read)


def _shape_of(preparation: Mapping[str, Any]) -> DataShape:
    if preparation["kind"] == "text":
        return DataShape(vocabulary=vocabulary_size(tokenizer_json(preparation)))
    return DataShape(example=tuple(preparation["shape"]), outputs=preparation["outputs"])


def _require_supported(job: Mapping[str, Any]) -> None:
    """Reject run settings that only full islands implement."""
    settings = {
        "outer.strategy scaffold": job["outer"]["strategy"] == "scaffold",
        "model.personal": "personal" in job["model"],
        "inner.differentialPrivacy": "differentialPrivacy" in job["inner"],
    }
    setting = next((name for name, is_set in settings.items() if is_set), None)
    if setting is None:
        return
    raise HelioError(
        "HELIO-4006",
        f"The run sets {setting}, which Python islands do not support.",
        "Join with a full island instead: heliotrope join LINK.",
    )
