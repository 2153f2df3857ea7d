"""The Python islands of `python-islands.ts`: layers with fixed random gradients, and no forward pass.

Usage: python islands.py SETUP_AS_JSON

All ranks are forks of this process, which saves importing PyTorch for each. It prints one line of JSON with each
island's results. Linux only.
"""

import json
import os
import re
import signal
import sys
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor import DTensor, distribute_tensor

import heliotrope
import heliotrope.torch.island
from heliotrope._platform import trim_heap

SETUP = json.loads(sys.argv[1])
FOLDER = Path(SETUP["folder"])
SAMPLE_S = 0.02


def build(island: int, ranks: int) -> tuple[torch.nn.Module, torch.optim.Optimizer]:
    """Several ranks shard the model with FSDP2, layer by layer."""
    torch.manual_seed(0)
    gradients = torch.Generator().manual_seed(1 + island)
    mesh = init_device_mesh("cpu", (ranks,)) if ranks > 1 else None
    model, width = torch.nn.Sequential(), SETUP["width"]
    for _ in range(SETUP["layers"]):
        model.append(layer := torch.nn.Linear(width, width, bias=False))
        if mesh is not None:
            fully_shard(layer, mesh=mesh)
    gradient = torch.randn(width, width, generator=gradients)
    for number, weight in enumerate(model.parameters()):
        own = gradient.roll(number, 0)
        is_sharded = isinstance(weight, DTensor)
        weight.grad = (
            distribute_tensor(own, mesh, weight.placements, src_data_rank=None) if is_sharded else own
        )
    return model, torch.optim.SGD(model.parameters(), 2**-10)


def train(island: int, rank: int, ranks: int) -> dict[str, Any]:
    if ranks > 1:
        store = f"file://{FOLDER}/ranks-{island}"
        dist.init_process_group("gloo", init_method=store, rank=rank, world_size=ranks)
    model, optimizer = build(island, ranks)
    # Otherwise the exchange could reuse freed pages unnoticed.
    trim_heap()
    (FOLDER / f"built-{os.getpid()}").write_text(str(memory_of(os.getpid())["RssAnon"]))
    name, steps_s, began_s = f"island-{island}", [], time.monotonic()
    with heliotrope.join(
        SETUP["link"], model, optimizer, name=name, tokens=lambda: 1, state=FOLDER / name
    ) as run:
        join_s = time.monotonic() - began_s
        while not run.should_stop:
            began_s = time.monotonic()
            optimizer.step()
            steps_s.append(time.monotonic() - began_s)
    return {"joinS": join_s, "stepsS": steps_s}


def all_reduce(island: int) -> dict[str, Any]:
    """The baseline: a step, a float32 all-reduce of the pseudo-gradient, and Nesterov's step on every island."""
    model, optimizer = build(island, 1)
    islands = len(SETUP["ranks"])
    dist.init_process_group("gloo", init_method=f"file://{FOLDER}/islands", rank=island, world_size=islands)
    pairs = [(own.detach(), own.detach().clone()) for own in model.parameters()]
    outer = torch.optim.SGD([shared for _, shared in pairs], 0.7, momentum=0.9, nesterov=True)
    steps_s = []
    for _ in range(SETUP["merges"]):
        began_s = time.monotonic()
        optimizer.step()
        for own, shared in pairs:
            shared.grad = (shared - own).div_(islands)
            dist.all_reduce(shared.grad)
        outer.step()
        outer.zero_grad()
        for own, shared in pairs:
            own.copy_(shared)
        steps_s.append(time.monotonic() - began_s)
    return {"joinS": 0, "stepsS": steps_s}


def memory_of(pid: int) -> dict[str, int]:
    lines = re.findall(r"^(RssAnon|RssShmem):\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.M)
    return {name: 1024 * int(kib) for name, kib in lines}


def exchange_bytes(pid: int) -> int:
    """What a rank has gained since it built its model, and all of its exchange process. Shared pages count once."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    each = [memory_of(pid), *(memory_of(int(child)) for child in children)]
    before = int((FOLDER / f"built-{pid}").read_text())
    return sum(one["RssAnon"] for one in each) + max(one["RssShmem"] for one in each) - before


def start(island: int, rank: int, ranks: int) -> int:
    if pid := os.fork():
        return pid
    try:
        result = train(island, rank, ranks) if "link" in SETUP else all_reduce(island)
        (FOLDER / f"result-{os.getpid()}").write_text(json.dumps(result))
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def main() -> None:
    torch.set_num_threads(1)
    # The first optimizer imports much of PyTorch's compiler.
    torch.optim.SGD([torch.nn.Parameter(torch.zeros(1))], lr=1).step()
    islands = [
        [start(island, rank, ranks) for rank in range(ranks)] for island, ranks in enumerate(SETUP["ranks"])
    ]
    peaks = {pid: 0 for pids in islands for pid in pids}
    running = set(peaks)
    while running:
        time.sleep(SAMPLE_S)
        for pid in running:
            # The rank may be building its model, or may have ended.
            with suppress(OSError, KeyError, ValueError):
                peaks[pid] = max(peaks[pid], exchange_bytes(pid))
        ended, status = os.waitpid(-1, os.WNOHANG)
        running.discard(ended)
        if status != 0:
            for pid in running:
                os.kill(pid, signal.SIGKILL)
            sys.exit(1)
    results = [json.loads((FOLDER / f"result-{pids[0]}").read_text()) for pids in islands]
    print(
        json.dumps(
            [{**each, "peakBytes": [peaks[pid] for pid in pids]} for each, pids in zip(results, islands)]
        )
    )


main()
