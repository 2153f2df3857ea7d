"""Run by torchrun on two ranks, for cluster-loops.test.ts: DeepSpeed's engines as islands of real runs.

Usage: zero_islands.py [NAME…]
"""

from __future__ import annotations

import copy
import json
import os
import runpy
import sys
from typing import Any

import deepspeed
import pytest
import torch
import torch.distributed as dist
from deepspeed.utils import safe_get_full_fp32_param
from safetensors.torch import load_file
from tests.hosts import ROOT
from tests.torch.layouts import STEPS, TOKENS, Net, hosted, ids_of, loss_of, step_of
from torch import nn

import heliotrope
from heliotrope.errors import HelioError

# Lossless, and far from the islands' own weights, so that an ignored merge shows.
OUTER = {"upCodec": "f32", "downCodec": "f32", "learningRate": 0.3}
BFLOAT16 = {"bf16": {"enabled": True}}
CONFIGS: dict[str, tuple[int, dict[str, Any]]] = {
    **{f"stage-{stage}": (stage, {}) for stage in (0, 1, 2, 3)},
    **{f"stage-{stage}-bfloat16": (stage, BFLOAT16) for stage in (1, 2, 3)},
    "float32-gradients": (1, {**BFLOAT16, "data_types": {"grad_accum_dtype": "fp32"}}),
}


def model_and_optimizer() -> tuple[nn.Module, torch.optim.Optimizer]:
    """Its frozen bias has an odd size, so ZeRO-3 pads it. All weights are exact in bfloat16."""
    model = Net()
    model.layers.head = nn.Linear(8, 17)
    model.layers.head.bias.requires_grad_(False)
    model = model.bfloat16().float()
    return model, torch.optim.Adam([each for each in model.parameters() if each.requires_grad], 1e-2)


def initialize(model: nn.Module, optimizer: Any, stage: int, more: dict[str, Any]) -> Any:
    # ZeRO-3 keeps the biases gathered, and partitions the matrices.
    zero = {"stage": stage, "reduce_bucket_size": 1000, "stage3_param_persistence_threshold": 20}
    config = {"train_micro_batch_size_per_gpu": 4, "gradient_clipping": 0, "zero_optimization": zero, **more}
    return deepspeed.initialize(model=model, optimizer=optimizer, config=config)[0]


def train(engine: Any, island: heliotrope.Island) -> None:
    ids = ids_of(dist.get_rank())
    while not island.should_stop:
        engine.backward(loss_of(engine(ids).float(), ids))
        engine.step()


def result_of(host: Any) -> dict[str, torch.Tensor]:
    result = [None]
    if host is not None:
        result = [{name: each.clone() for name, each in load_file(host.final_model()).items()}]
        assert json.loads((host.model.parent / "summary.json").read_text())["tokens"] == STEPS * 2 * TOKENS
    dist.broadcast_object_list(result)
    return result[0]


def with_ddp() -> dict[str, torch.Tensor]:
    model, optimizer = model_and_optimizer()
    backward = step_of(nn.parallel.DistributedDataParallel(model), ids_of(dist.get_rank()))
    with hosted(**OUTER) as (link, host):
        with heliotrope.join(link, model, optimizer, quiet=True) as island:
            while not island.should_stop:
                backward()
                optimizer.step()
                optimizer.zero_grad()
        return result_of(host)


def check(stage: int, more: dict[str, Any], expected: dict[str, torch.Tensor]) -> None:
    model, optimizer = model_and_optimizer()
    reference = copy.deepcopy(model)
    engine, ids = initialize(model, optimizer, stage, more), ids_of(9)

    def evaluate(part: int, of: int) -> tuple[float, int]:
        return float(loss_of(engine(ids).float(), ids)), 1

    with hosted(**OUTER) as (link, host):
        with heliotrope.join(link, engine, optimizer, quiet=True, evaluate=evaluate) as island:
            train(engine, island)
        saved = result_of(host)
    for name, parameter in model.named_parameters():
        if stage > 0 and parameter.requires_grad:
            assert torch.equal(safe_get_full_fp32_param(parameter), saved[name]), name
    # The weights move by about 0.02, and by a further 0.01 if the first merge is ignored.
    distance = torch.cat([(saved[name] - each).flatten() for name, each in expected.items()]).abs().mean()
    assert distance < (3e-4 if more else 1e-6), distance
    reference.load_state_dict(saved)
    with torch.no_grad():
        logits = engine(ids)
        assert torch.equal(logits, reference.to(logits.dtype)(ids))


def check_refusals() -> None:
    model, optimizer = model_and_optimizer()
    with hosted(**OUTER) as (link, _):
        with (
            pytest.raises(HelioError, match=r"optimizer stopped training.*after deepspeed\.initialize"),
            heliotrope.join(link, model, optimizer, quiet=True) as island,
        ):
            train(initialize(model, optimizer, 2, {}), island)
        with pytest.raises(HelioError, match="with the engine that it returns"):
            heliotrope.join(link, model, optimizer)
        engine = initialize(*model_and_optimizer(), 0, BFLOAT16)
        with pytest.raises(HelioError, match=r"Set zero_optimization\.stage to 1, 2 or 3"):
            heliotrope.join(link, engine, engine.optimizer)


def check_example() -> None:
    with hosted() as (link, host), pytest.MonkeyPatch.context() as patch:
        patch.setitem(os.environ, "HELIOTROPE_INVITATION", link)
        patch.setattr(sys, "argv", ["zero.py", "--stage", "3"])
        patch.setattr(dist, "destroy_process_group", lambda: None)
        example = runpy.run_path(str(ROOT / "examples/pytorch/zero.py"))
        saved = {} if host is None else load_file(host.final_model())
        for name, parameter in example["model"].named_parameters():
            master = safe_get_full_fp32_param(parameter)
            assert host is None or torch.equal(master, saved[name]), name


def main() -> None:
    # Compiling this optional CPU collective takes minutes.
    deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False
    deepspeed.init_distributed("gloo")
    expected = with_ddp()
    for name in sys.argv[1:] or [*CONFIGS, "refusals", "example"]:
        if name == "refusals":
            check_refusals()
        elif name == "example":
            check_example()
        else:
            check(*CONFIGS[name], expected)
        if dist.get_rank() == 0:
            print(f"passed {name}", flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
