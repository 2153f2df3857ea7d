"""Sets the speed of an island's device. Python imports this file at start-up, from `PYTHONPATH`.

- `BENCH_TOKENS_PER_S`: a training or validation pass becomes a wait. Everything else in the engine is real.
- `BENCH_SLOWDOWN`: a real step is followed by a wait, so that it takes this many times as long.

The engine's self-test, which has no base model, runs unchanged.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable

# A forward pass has a third of a training step's operations.
_VALIDATION_SPEEDUP = 3
# An emulated step changes this many values, so that updates are not zero.
_CHANGED_VALUES = 1_024


def _install(tokens_per_s: float, slowdown: float) -> None:
    import torch

    from heliotrope.builtin.batch import Batch
    from heliotrope.builtin.learner import Learner, StepResult
    from heliotrope.island.calls import Evaluation

    real_step, real_evaluate = Learner.step, Learner.evaluate

    def loss_of(learner: Learner) -> float:
        """A falling loss, so that no stop rule ends the run."""
        return 2 + 1_000 / (1_000 + learner.steps)

    def step(learner: Learner, batch: Batch) -> StepResult:
        start_s = time.perf_counter()
        if "base" not in learner._job["model"]:
            return real_step(learner, batch)
        if tokens_per_s == 0:
            result = real_step(learner, batch)
            time.sleep((slowdown - 1) * (time.perf_counter() - start_s))
            return result
        tokens = int(batch.weights.sum())
        learner.steps += 1
        if (observer := learner._observer) is not None:
            # The host's emulated recomputation is zero too. The copy of the weights ends before they change.
            learner._gradients.zero_()
            observer.before_update(learner._gradients, 1.0)
        parameters = list(learner.parameters.values())
        changed = parameters[learner.steps % len(parameters)].detach().view(-1)[:_CHANGED_VALUES]
        changed.add_(torch.randn_like(changed), alpha=1e-4)
        time.sleep(max(0, start_s + tokens / tokens_per_s - time.perf_counter()))
        return StepResult(loss_of(learner), 1.0, tokens, skipped=False)

    def evaluate(learner: Learner, batches: Iterable[Batch]) -> Evaluation:
        if tokens_per_s == 0 or "base" not in learner._job["model"]:
            return real_evaluate(learner, batches)
        tokens = sum(int(batch.weights.sum()) for batch in batches)
        time.sleep(tokens / tokens_per_s / _VALIDATION_SPEEDUP)
        return Evaluation(loss_of(learner) * tokens, tokens, None)

    Learner.step, Learner.evaluate = step, evaluate


if "HELIOTROPE_ENGINE" in os.environ:
    _install(float(os.environ.get("BENCH_TOKENS_PER_S", 0)), float(os.environ.get("BENCH_SLOWDOWN", 1)))
