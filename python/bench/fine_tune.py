"""Peak memory, CPU time and held-out loss of the built-in trainer alone, fine-tuning on one novel.

    python python/bench/fine_tune.py MODEL_FOLDER
    python python/bench/fine_tune.py MODEL_FOLDER --lora int8

The folder holds config.json, tokenizer.json and model.safetensors. Needs the `hf` extra.
"""

from __future__ import annotations

import argparse
import json
import time
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors import safe_open
from tokenizers import Tokenizer

from heliotrope._platform import peak_memory_bytes
from heliotrope.builtin.batch import Batch
from heliotrope.builtin.devices import select_device
from heliotrope.builtin.learner import DataShape, Learner

TEXT = Path(__file__).parents[2] / "data/austen/persuasion.txt"
CONTEXT = 256


def job_of(folder: Path, lora: str | None, steps: int) -> dict[str, Any]:
    model = {"architecture": "base", "config": json.loads((folder / "config.json").read_bytes())}
    if lora is not None:
        model |= {"lora": {"rank": 8, "alpha": 16}, "quantization": lora}
    inner = {
        **{"optimizer": "adamw", "rate": 1e-3 if lora else 5e-5, "betas": [0.9, 0.95], "epsilon": 1e-8},
        **{"weightDecay": 0, "clipNorm": 1, "schedule": "constant", "warmUpSteps": 2, "finalShare": 1},
        **{"microBatches": 1, "recompute": False, "precision": "float32", "dropout": 0, "labelSmoothing": 0},
    }
    outer = {"strategy": "diloco", "proximal": 0}
    return {
        "model": model,
        "inner": inner,
        "outer": outer,
        "batch": 1,
        "context": CONTEXT,
        "stop": {"steps": steps},
    }


@torch.no_grad()
def initialize(learner: Learner, weights: Path) -> None:
    for name, parameter in learner.parameters.items():
        if "lora_A" in name:
            parameter.copy_(torch.randn(parameter.shape) / parameter.shape[1] ** 0.5)
        elif "lora_B" not in name:
            # Opened for each tensor, because mapped pages count as resident.
            with safe_open(weights, "pt") as file:
                parameter.copy_(file.get_tensor(name))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument(
        "--lora", choices=("none", "int8"), help="train adapters, with this base quantization"
    )
    parser.add_argument("--steps", type=int, default=20)
    parser.add_argument("--held-out", type=int, default=8, metavar="ROWS")
    parser.add_argument("--device")
    parser.add_argument("--compile", action="store_true")
    options = parser.parse_args()

    rows = options.steps + options.held_out
    # Skips the title page.
    text = TEXT.read_text("utf-8")[2_000 : 2_000 + 8 * CONTEXT * rows]
    ids = np.array(Tokenizer.from_file(str(options.folder / "tokenizer.json")).encode(text).ids)
    windows = ids[: rows * (CONTEXT + 1)].reshape(rows, 1, -1)
    batches = [Batch(each[:, :-1], each[:, 1:], np.ones((1, CONTEXT), np.float32)) for each in windows]

    torch.manual_seed(0)
    weights = options.folder / "model.safetensors"
    job, device = job_of(options.folder, options.lora, options.steps), select_device(options.device)
    learner = Learner(
        job, DataShape(), seed=0, device=device, base=weights, compile=options.compile, report=print
    )
    initialize(learner, weights)
    losses, cpu_s = [], []
    for batch in batches[: options.steps]:
        started_s = time.process_time()
        losses.append(learner.step(batch).loss)
        cpu_s.append(time.process_time() - started_s)
    held_out = learner.evaluate(batches[options.steps :])
    result = {
        "plan": learner.plan.describe(),
        "peakGB": round(peak_memory_bytes() / 1e9, 2),
        "firstStepCpuS": round(cpu_s[0], 2),
        "medianStepCpuS": round(float(np.median(cpu_s[1:] or cpu_s)), 2),
        "firstLoss": round(losses[0], 4),
        "heldOutLoss": round(held_out.loss_sum / held_out.tokens, 4),
    }
    print(json.dumps(result))


if __name__ == "__main__":
    main()
