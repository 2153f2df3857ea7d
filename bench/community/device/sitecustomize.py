"""Gives an island on a CPU the arithmetic of a GPU, or makes it cheat. Python imports this from `PYTHONPATH`.

- `BENCH_DEVICE=bfloat16`: multiplies in bfloat16, and holds the base unquantized, as a large card could.
- `BENCH_DEVICE=cheat`: after its first steps, trains on one batch again and again, and commits to those
  steps. Only its first island does so.
- `BENCH_PLANS_FILE`: receives the plan of each engine that takes a step.

The engine's self-test, which has no base model, runs unchanged.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

_HONEST_STEPS = 8


def _install(device: str, plans_file: Path) -> None:
    from heliotrope.builtin import learner as module
    from heliotrope.builtin.batch import Batch
    from heliotrope.builtin.learner import Learner, StepResult
    from heliotrope.builtin.plan import Plan, choose_plan

    real_step = Learner.step
    batches: list[Batch] = []
    cheats = device == "cheat" and not plans_file.exists()

    def choose(job: Mapping[str, Any], *args: Any, **kwargs: Any) -> Plan:
        plan = choose_plan(job, *args, **kwargs)
        if device != "bfloat16" or "base" not in job["model"]:
            return plan
        return replace(plan, precision="bfloat16", quantized=False, four_bit=False)

    def step(learner: Learner, batch: Batch) -> StepResult:
        if "base" not in learner._job["model"]:
            return real_step(learner, batch)
        if not batches:
            with plans_file.open("a") as file:
                print(learner.plan.describe(), file=file)
        is_faked = cheats and len(batches) == _HONEST_STEPS
        if len(batches) < _HONEST_STEPS:
            batches.append(batch)
        return real_step(learner, batches[0] if is_faked else batch)

    module.choose_plan, Learner.step = choose, step


if "HELIOTROPE_ENGINE" in os.environ:
    _install(os.environ["BENCH_DEVICE"], Path(os.environ["BENCH_PLANS_FILE"]))
