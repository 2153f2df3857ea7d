"""Times LoRA steps on a resident and on a streamed base, in turn. streaming.ts reads the result."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

from heliotrope.builtin import devices
from heliotrope.builtin.data.batches import Batch
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.models.streamed import LayerWindow
from tests.gpu_trace.models import job_of

WARM_UP_TOKENS = 32


def disk_bytes() -> int:
    """What this process has made the storage layer fetch (proc_pid_io(5)); 0 where that is not reported."""
    report = Path("/proc/self/io")
    return int(re.findall(r"^read_bytes: (\d+)", report.read_text(), re.M)[0]) if report.exists() else 0


def bypass_page_cache() -> list[int]:
    """Evict the streamed file before each layer is read. Returns a growing list of the layers' sizes."""
    sizes: list[int] = []
    copy = LayerWindow._copy

    def from_disk(window: Any, layer: int, released: Any) -> None:
        parts = [part for matrix in window._layers[layer] for part in matrix.parts]
        sizes.append(sum(part.size_bytes for part in parts))
        if hasattr(os, "posix_fadvise"):
            descriptor = parts[0].file._file.fileno()
            # Pages that are not yet written cannot be evicted.
            os.fdatasync(descriptor)
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        copy(window, layer, released)

    LayerWindow._copy = from_disk
    return sizes


def main(settings: dict[str, Any]) -> None:
    tokens, device = settings["tokens"], devices.select_device(None)
    torch.set_num_threads(settings["threads"])
    config, tokenizer, base = (
        Path(hf_hub_download(settings["base"], name))
        for name in ("config.json", "tokenizer.json", "model.safetensors")
    )
    job = job_of(json.loads(config.read_text()), tokens) | {"batch": 1}
    job["model"]["quantization"] = "int8"
    job["inner"]["microBatches"] = 1
    ids = np.array(
        Tokenizer.from_file(str(tokenizer)).encode(Path(settings["text"]).read_text()[:200_000]).ids
    )

    def batch_of(number: int, length: int) -> Batch:
        window = ids[None, number * tokens : (number + 1) * tokens + 1]
        return Batch(window[:, :-1], window[:, 1:], (np.arange(tokens)[None] < length).astype(np.float32))

    # Without memory to plan for, an island streams all layers.
    learners = {
        side: Learner(job, DataShape(), seed=0, device=device, base=base, memory_bytes=memory_bytes)
        for side, memory_bytes in (("resident", None), ("streamed", 0))
    }
    resident, streamed = learners.values()
    assert not resident.plan.streamed_layers, "This device has too little free memory for the resident base."
    # The precision follows a timing on some CPUs.
    streamed.plan = replace(streamed.plan, precision=resident.plan.precision)
    reads = bypass_page_cache()
    for learner in learners.values():
        torch.manual_seed(0)
        for parameter in learner.parameters.values():
            parameter.data.normal_(std=0.01)
        learner.step(batch_of(0, WARM_UP_TOKENS))

    times_s: dict[str, list[float]] = {side: [] for side in learners}
    reads.clear()
    disk_before, started_s, difference = disk_bytes(), time.perf_counter(), 0.0
    for pair in range(settings["maxPairs"]):
        if pair >= 2 and (time.perf_counter() - started_s) * (pair + 1) / pair > settings["budgetS"]:
            break
        for name, parameter in streamed.parameters.items():
            parameter.data.copy_(resident.parameters[name])
        # Each side goes first in every other pair, so that a drift of the machine's speed cancels.
        for side in list(learners)[:: -1 if pair % 2 else 1]:
            step_started_s = time.perf_counter()
            learners[side].step(batch_of(1 + pair, tokens))
            times_s[side].append(time.perf_counter() - step_started_s)
        expected, got = (
            torch.cat([p.grad.flatten() for p in each.parameters.values()]) for each in learners.values()
        )
        difference = max(difference, float((got - expected).norm() / expected.norm()))
    result = {
        **{side: {"stepsS": times_s[side], "plan": each.plan.describe()} for side, each in learners.items()},
        **{"streamedBytes": sum(reads), "diskBytes": disk_bytes() - disk_before},
        **{"gradientDifference": difference, "device": devices.device_name(device)},
    }
    print(json.dumps(result))


main(json.loads(sys.argv[1]))
