"""One replica of a small Llama, under torchft or Heliotrope, that the benchmark kills and restarts.

Started by `npm run bench torch -- --only kills`. Usage:
- `kills.py lighthouse` prints the lighthouse's address;
- `kills.py torchft STEP_S INNER_STEPS ROUNDS LIGHTHOUSE FILE` appends a line to FILE at each merge;
- `kills.py island STEP_S` joins a run.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from datetime import timedelta
from typing import Any

import torch
from small_llama import batch, llama, loss_of
from torch import nn

import heliotrope

LAYERS, WIDTH, ROWS, CONTEXT, VOCABULARY = 2, 64, 2, 32, 512
RATE, MOMENTUM = 0.7, 0.9
TIMEOUT = timedelta(seconds=30)


def main(role: str, *arguments: str) -> None:
    torch.set_num_threads(1)
    if role == "lighthouse":
        return run_lighthouse()
    torch.manual_seed(1)
    model = llama(LAYERS, WIDTH, CONTEXT, VOCABULARY)
    optimizer = torch.optim.AdamW(model.parameters(), 3e-3)
    if role == "torchft":
        step_s, inner_steps, rounds, lighthouse, file = arguments
        replicate(model, optimizer, float(step_s), int(inner_steps), int(rounds), lighthouse, file)
    else:
        with heliotrope.join(
            None, model, optimizer, tokens=lambda: 1, reconnect_timeout_s=60, quiet=True
        ) as island:
            while not island.should_stop:
                train(model, optimizer, float(arguments[0]))


def train(model: nn.Module, optimizer: torch.optim.Optimizer, step_s: float) -> None:
    """One step of fixed duration. Otherwise replicas that share a CPU would speed up while one is dead."""
    end_s = time.perf_counter() + step_s
    loss_of(model, batch(time.monotonic_ns() % 2**40, ROWS, CONTEXT, VOCABULARY)).backward()
    time.sleep(max(0.0, end_s - time.perf_counter()))
    optimizer.step()
    optimizer.zero_grad()


def run_lighthouse() -> None:
    """Run torchft's lighthouse, which forms the quorum."""
    from torchft.coordination import LighthouseServer

    lighthouse = LighthouseServer(
        # One-second heartbeat timeout, and a short wait for new replicas.
        bind="127.0.0.1:0",
        min_replicas=1,
        join_timeout_ms=500,
        heartbeat_timeout_ms=1000,
    )
    print(lighthouse.address(), flush=True)
    threading.Event().wait()


def replicate(
    model: nn.Module,
    optimizer: torch.optim.Optimizer,
    step_s: float,
    inner_steps: int,
    rounds: int,
    lighthouse: str,
    file: str,
) -> None:
    from torchft import Manager, ProcessGroupGloo
    from torchft.local_sgd import DiLoCo

    def load(state: dict[str, Any]) -> None:
        model.load_state_dict(state["model"])
        optimizer.load_state_dict(state["optimizer"])

    store = torch.distributed.TCPStore("127.0.0.1", 0, is_master=True, wait_for_workers=False)
    manager = Manager(
        pg=ProcessGroupGloo(timeout=TIMEOUT),
        load_state_dict=load,
        state_dict=lambda: {"model": model.state_dict(), "optimizer": optimizer.state_dict()},
        min_replica_size=1,
        use_async_quorum=False,
        timeout=TIMEOUT,
        rank=0,
        world_size=1,
        store_addr="127.0.0.1",
        store_port=store.port,
        lighthouse_addr=lighthouse,
        # Each restart gets a new replica id, as with torchft's launcher.
        replica_id=f"replica_{os.getpid()}",
        hostname="127.0.0.1",
    )
    outer = torch.optim.SGD(model.parameters(), RATE, momentum=MOMENTUM, nesterov=True)
    merged = 0
    with DiLoCo(manager, [model], optimizer, outer, sync_every=inner_steps):
        while manager.current_step() < rounds:
            train(model, optimizer, step_s)
            if manager.current_step() == merged:
                continue
            merged = manager.current_step()
            steps = manager.batches_committed() * inner_steps
            with open(file, "a") as lines:
                lines.write(json.dumps({"merges": merged, "steps": steps, "atS": time.time()}) + "\n")
    # torchft's threads would block a normal exit.
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
