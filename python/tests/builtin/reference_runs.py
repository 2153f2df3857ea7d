"""Small runs with reference results from Node (`scripts/generate/write-training-reference.ts`).

Data and initial parameters come from the same formulas as in `test/island/training-reference.ts`.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors.torch import save_file

from heliotrope.assignment import Assignment
from heliotrope.builtin.data.seeded_random import random_words
from heliotrope.builtin.trainer import BuiltinTrainer
from tests.builtin.delivering_host import OFFER, Host, hosting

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
def tokens(length: int, seed: int) -> np.ndarray[Any, Any]:
    words = iter((random_words(2 * length, seed) / 2.0**32).tolist())
    found = [0]
    for _ in range(length):
        follows = next(words) < 0.8
        found.append((5 * found[-1] + 3) % VOCABULARY if follows else int(next(words) * VOCABULARY))
    return np.array(found[1:], "<u2")


def examples(count: int, shape: list[int], numeric: bool, seed: int) -> np.ndarray[Any, Any]:
    """Each row holds the features, then a class or two regression targets."""
    uniform = random_words(count * math.prod(shape), seed) / 2.0**32
    features = (2 * uniform - 1).astype(np.float32).reshape(count, -1)
    a, b = features[:, 0].astype(np.float64), features[:, 1].astype(np.float64)
    targets = np.stack([a + b, a - b], 1) if numeric else features[:, :3].argmax(1)[:, None]
    return np.hstack([features, targets]).astype("<f4").flatten()


def deliver(host: Host, run: dict[str, Any]) -> str:
    """Load a run's data into a mock host. Returns the run's preparation."""
    model = run["job"]["model"]
    if "paths" in run["job"]["data"]:
        for part, length, seed in (("training", 6_000, 1), ("held-out", 600, 2)):
            index = host.cut(tokens(length, seed), "u16")
            host.tell(
                part, {"kind": "text", "vocabularySize": VOCABULARY, "tokens": index, "documents": None}
            )
        vocabulary = {str(i): i for i in range(VOCABULARY)}
        tokenizer = {"model": {"type": "BPE", "vocab": vocabulary, "merges": []}}
        return json.dumps({"kind": "text", "tokenizerJson": json.dumps(tokenizer), "endOfText": "0"})
    numeric = model.get("task") == "regression"
    shape, outputs = [2, 8, 4] if model["architecture"] == "cnn" else [5], 2 if numeric else 3
    for part, count, seed in (("training", 50, 1), ("held-out", 10, 2)):
        common = {"kind": "examples", "shape": shape, "outputs": outputs, "numeric": numeric, "scaling": None}
        host.tell(part, {**common, "rows": host.cut(examples(count, shape, numeric, seed), "f32")})
    return json.dumps({"kind": "table", "shape": shape, "outputs": outputs})


def write(trainer: BuiltinTrainer, parameters: dict[str, torch.Tensor]) -> None:
    """Load parameters into the trainer, as the session does."""
    with torch.no_grad():
        for name, parameter in trainer.parameters.items():
            parameter.copy_(parameters[name])
    trainer.anchor(parameters)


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
    with hosting(Host()) as host:
        preparation = deliver(host, run)
        given = (
            "reference",
            job or run["job"],
            REFERENCE["island"],
            0,
            1,
            OFFER,
            host.url,
            preparation,
            base,
            True,
        )
        trainer = BuiltinTrainer(Assignment(*given), device=torch.device("cpu"), **more)
        write(trainer, parameters)
        try:
            yield trainer
        finally:
            trainer.close()
