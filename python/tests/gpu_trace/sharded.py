"""Traces the first rank of a sharded island on the fake GPU, with PyTorch's fake process group. In `python`:

    python -m tests.gpu_trace.sharded '{"ranks": 8, "cardGiB": 80, "optimizer": "muon"}'

The argument has the fields of `Case`. The real `Learner` plans, builds the model, takes a step and validates.
Collectives move no data, and NCCL's own buffers are not counted.
"""

from __future__ import annotations

import gc
import json
import math
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any

from tests.gpu_trace import fake_gpu

# The shape of INTELLECT-1 (arXiv 2412.01152): Llama 3 with 42 layers, 10.2 B parameters.
_CONFIG = {
    **{"model_type": "llama", "vocab_size": 128_256, "hidden_size": 4096, "intermediate_size": 14_336},
    **{"num_attention_heads": 32, "num_key_value_heads": 8, "max_position_embeddings": 8192},
}


@dataclass(frozen=True)
class Case:
    ranks: int
    optimizer: str
    # By default the smallest card that preflight accepts.
    cardGiB: float | None = None  # noqa: N815
    layers: int = 42
    context: int = 8192
    rowsPerRank: int = 2  # noqa: N815
    tied: bool = False


def trace(case: Case, fake_mode: Any) -> dict[str, Any]:
    import numpy as np
    import torch
    import torch.distributed as dist

    from heliotrope import _platform
    from heliotrope.builtin.batch import Batch
    from heliotrope.builtin.learner import DataShape, Learner
    from heliotrope.builtin.preflight import GPU_RESERVE_BYTES, check_job, min_bytes
    from tests.gpu_trace.counter import OperatorCounter
    from tests.gpu_trace.models import job_of
    from tests.gpu_trace.trainers import meta_model

    config = _CONFIG | {"num_hidden_layers": case.layers, "tie_word_embeddings": case.tied}
    job = job_of(config, case.context) | {"batch": case.ranks * case.rowsPerRank, "data": {}}
    job["model"] = {"architecture": "base", "config": config}
    job["inner"]["optimizer"] = case.optimizer
    # A server's RAM, which limits activation offloading.
    _platform.host_memory = lambda: _platform.HostMemory(10**12, 10**12)
    device = torch.device("cuda", 0)
    card_bytes = int((case.cardGiB or 0) * 2**30) or min_bytes(meta_model(job), job, device, case.ranks)
    check_job(job, device, card_bytes, case.ranks)
    tokens = np.zeros((job["batch"], case.context), np.int64)
    batch = Batch(tokens, tokens, np.ones(tokens.shape, np.float32))
    counter, peaks = OperatorCounter(), {}
    _fake_ranks(case.ranks)
    _count_resizes(counter)
    free_bytes = card_bytes - GPU_RESERVE_BYTES
    with fake_mode, counter.counting():
        options = {"ranks": dist.group.WORLD, "memory_bytes": free_bytes}
        learner = Learner(job, DataShape(), seed=0, device=device, **options)
        peaks |= {"buildPeakBytes": counter.peak_bytes, "stateBytes": counter.used_bytes}
        counter.restart()
        learner.step(batch)
        peaks["peakBytes"] = counter.peak_bytes
        counter.restart()
        learner.evaluate([batch])
        peaks["validationPeakBytes"] = counter.peak_bytes
    return peaks | {
        "parameters": sum(math.prod(p.shape) for p in learner.parameters.values()),
        "freeBytes": free_bytes,
        "plannedBytes": learner._workload.peak_bytes(learner.plan),
        "plan": learner.plan.describe(),
    }


def _fake_ranks(count: int) -> None:
    """All ranks are like this one, and streams have no effect, as on a CPU."""
    import torch
    import torch.distributed as dist
    from torch.distributed.device_mesh import DeviceMesh
    from torch.distributed.fsdp._fully_shard import _fsdp_collectives
    from torch.testing._internal.distributed.fake_pg import FakeStore

    from heliotrope.builtin import sharding_choice
    from heliotrope.builtin.ranks import Ranks

    dist.init_process_group("fake", rank=0, world_size=count, store=FakeStore())
    Ranks.gather = lambda _, value: [value] * count
    alike = SimpleNamespace(gathered_numbers=lambda each: [each], gathered=lambda each: [each])
    sharding_choice.CpuRanks = lambda _: alike
    for name in ("Stream", "Event", "current_stream", "stream"):
        setattr(torch.cuda, name, getattr(torch.cpu, name))
    torch.cuda.current_device = lambda: 0
    _fsdp_collectives.record_grad_output_stream = lambda *_: None
    # A mesh holds its ranks in a tensor, which needs real values.
    mesh = DeviceMesh.from_group(dist.group.WORLD, "cuda")
    DeviceMesh.from_group = lambda *_: mesh


def _count_resizes(counter: Any) -> None:
    """FSDP2 frees and restores gathered weights by resizing their storage, which is not an operator."""
    from torch.distributed.fsdp._fully_shard import _fsdp_param

    def counted(resize: Callable[[Any], None], tensor: Any) -> None:
        before_bytes = tensor.untyped_storage().nbytes()
        resize(tensor)
        counter.used_bytes += tensor.untyped_storage().nbytes() - before_bytes
        counter.peak_bytes = max(counter.peak_bytes, counter.used_bytes)

    for name in ("alloc_storage", "free_storage"):
        setattr(_fsdp_param, name, partial(counted, getattr(_fsdp_param, name)))


def main() -> None:
    gc.disable()
    fake_mode = fake_gpu.install()
    gc.freeze()
    gc.enable()
    print(json.dumps(trace(Case(**json.loads(sys.argv[1])), fake_mode)), flush=True)
    # PyTorch's exit handlers would look for the GPU.
    os._exit(0)


main()
