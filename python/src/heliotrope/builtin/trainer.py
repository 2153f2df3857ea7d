"""The trainer of `heliotrope-island`: a `Learner` on the batches that the island assigns."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial

import torch
from torch import Tensor
from torch.distributed import ProcessGroup

from heliotrope.assignment import Assignment
from heliotrope.builtin.base_storage import base_storage
from heliotrope.builtin.island_data import IslandData, RequestBatch
from heliotrope.builtin.learner import DataShape, Learner, StepResult
from heliotrope.builtin.ranks import Ranks
from heliotrope.island.calls import Evaluation


class BuiltinTrainer:
    """One island's model, data and optimizers. Not thread-safe; all ranks must make the same calls in order.

    :param request_batch: called on the first rank only
    :param threads: CPU threads; None uses PyTorch's default
    :param compile: see `Learner`, also for `exact` and `report`
    :param ranks: the island's process group; each of n ranks computes every n-th row of the batch
    :raises HelioError: HELIO-4006 for an unsupported model
    """

    def __init__(
        self,
        assignment: Assignment,
        request_batch: RequestBatch,
        *,
        device: torch.device,
        threads: int | None = None,
        compile: bool | None = None,
        ranks: ProcessGroup | None = None,
        exact: bool = False,
        report: Callable[[str], None] = lambda _: None,
    ) -> None:
        if threads is not None:
            torch.set_num_threads(threads)
        data = assignment.data
        assert data is not None
        self._ranks = Ranks(ranks)
        self.learner = Learner(
            assignment.job,
            DataShape(data.get("vocabulary", 0), tuple(data.get("example", ())), data.get("outputs", 0)),
            seed=data["seed"],
            device=device,
            base=assignment.base,
            compile=compile,
            ranks=ranks,
            exact=exact,
            report=report,
        )
        self.model, self.parameters = self.learner.model, self.learner.parameters
        self._data = IslandData(request_batch)
        self._held_out_batches: int = data["heldOutBatches"]
        self._assigned: deque[tuple[int, float]] = deque()

    def assign_steps(self, place: int, steps: Iterable[tuple[int, float]], rate_factor: float) -> None:
        """Continue at step `place` of the learning rate schedule.

        :param steps: for each next step, its batch's number, and how far the schedule is ahead of `place`
        """
        self.learner.steps, self.learner.rate_factor = place, rate_factor
        self._assigned = deque(steps)

    def has_data(self, timeout_s: float) -> bool:
        """Wait at most this long for the next step's data. Call it on the first rank only."""
        return self._data.has_arrived(self._assigned[0][0], timeout_s)

    def step(self) -> StepResult:
        """Take one optimizer step, waiting for its data if necessary.

        :raises HelioError: HELIO-2002 after too many consecutive non-finite gradients, or a data error
        """
        number, self.learner.schedule_lead = self._assigned.popleft()
        following = self._assigned[0][0] if self._assigned else None
        return self.learner.step(self._ranks.of_first(lambda: self._data.training(number, following)))

    def evaluate(self, part: int, of: int) -> Evaluation:
        """Evaluate on the held-out batches whose index modulo `of` is `part`."""
        numbers = range(part, self._held_out_batches, of)
        batches = (self._ranks.of_first(partial(self._data.held_out, number)) for number in numbers)
        return replace(self.learner.evaluate(batches), base=base_storage(self.learner))

    def state(self) -> dict[str, Tensor | float]:
        """See `Learner.state`."""
        return self.learner.state()

    def load(self, state: Mapping[str, Tensor | float]) -> None:
        """See `Learner.load`."""
        self.learner.load(state)
