"""Small runs with reference results from Node (`scripts/generate/write-training-reference.ts`).

Initial parameters follow the formula of `test/island/training-reference.ts`. Node makes the batches.
"""

from __future__ import annotations

import io
import json
import math
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors.torch import save_file

from heliotrope.assignment import Assignment
from heliotrope.builtin.seeded_random import random_words
from heliotrope.builtin.trainer import BuiltinTrainer
from heliotrope.frames import Frame, read_frame
from tests.hosts import NODE, ROOT

FIXTURES = Path(__file__).parents[3] / "test/fixtures"
REFERENCE = json.loads((FIXTURES / "training-reference.json").read_text())
RUNS: dict[str, dict[str, Any]] = {run["name"]: run for run in REFERENCE["runs"]}
VOCABULARY = REFERENCE["vocabulary"]


@cache
def _streams(length: int, count: int) -> np.ndarray[Any, Any]:
    """Generated side by side and only once, because each word costs a step in Python."""
    return random_words(length, 1, np.arange(count))


def first_parameters(run: dict[str, Any]) -> dict[str, torch.Tensor]:
    """Normal values (Box–Muller), with one random stream per parameter."""
    specs = run["parameters"]
    streams = _streams(2 * max(math.prod(spec["shape"]) for spec in specs), len(specs))

    def values(index: int, spec: dict[str, Any]) -> torch.Tensor:
        count = math.prod(spec["shape"])
        if spec["initial"] == "ones":
            return torch.ones(spec["shape"])
        u, v = (streams[: 2 * count, index] / 2.0**32).reshape(-1, 2).T
        normal = np.sqrt(-2 * np.log(1 - u)) * np.cos(2 * np.pi * v)
        return torch.from_numpy((normal * spec["initial"]["normal"]).astype(np.float32)).reshape(
            spec["shape"]
        )

    return {spec["name"]: values(index, spec) for index, spec in enumerate(specs)}


@cache
def _frames() -> dict[tuple[Any, ...], Frame]:
    output = subprocess.check_output([NODE, ROOT / "test/island/reference-batches.ts"])
    stream, frames = io.BytesIO(output), {}
    while stream.tell() < len(output):
        frame = read_frame(stream.readinto)
        frames[tuple(frame[0]["key"])] = frame
    return frames


def write(trainer: BuiltinTrainer, parameters: dict[str, torch.Tensor]) -> None:
    """Load parameters into the trainer, as the session does."""
    with torch.no_grad():
        for name, parameter in trainer.parameters.items():
            parameter.copy_(parameters[name])
    trainer.learner.anchor(parameters)


@contextmanager
def trainer_of(
    run: dict[str, Any], folder: Path, job: dict[str, Any] | None = None, **more: Any
) -> Iterator[BuiltinTrainer]:
    """A trainer for a reference run. `job` overrides the run's job."""
    parameters = first_parameters(run)
    frozen = {spec["name"]: parameters[spec["name"]] for spec in run["parameters"] if spec["frozen"]}
    base = folder / "base.safetensors" if frozen else None
    if base is not None:
        save_file(frozen, base)

    def request_batch(part: str, number: int) -> Future[Frame]:
        requested: Future[Frame] = Future()
        requested.set_result(_frames().get((run["name"], part, number)))
        return requested

    # Only the first rank requests batches, so the others are told the data's shape.
    data = more.pop("data", None) or data_of(run)
    assignment = Assignment("reference", job or run["job"], base=base, data=data)
    trainer = BuiltinTrainer(assignment, request_batch, device=torch.device("cpu"), **more)
    write(trainer, parameters)
    go_to(trainer, 0)
    yield trainer


def data_of(run: dict[str, Any]) -> dict[str, Any]:
    return _frames()[run["name"],][0]["data"]


def go_to(trainer: BuiltinTrainer, place: int) -> None:
    """Assign the batches from this step on."""
    trainer.assign_steps(place, [(number, 0) for number in range(place, 200)], 1)
