"""A timed GPU training loop, alone or in a run: a Llama in bfloat16 on random tokens.

`gpu.py` starts it with its sizes as JSON. Prints its throughput in tokens per second.
"""

from __future__ import annotations

import json
import sys
import time
from dataclasses import dataclass

import torch
from small_llama import llama, loss_of

import heliotrope

WARM_UP_STEPS = 5


@dataclass(frozen=True, slots=True)
class Sizes:
    device: str
    layers: int
    width: int
    context: int
    rows: int
    vocabulary: int
    seconds: float
    compile: bool = False


def main(sizes: Sizes) -> None:
    torch.manual_seed(1)
    model = llama(sizes.layers, sizes.width, sizes.context, sizes.vocabulary).to(sizes.device)
    if sizes.compile:
        model.compile()
    optimizer = torch.optim.AdamW(model.parameters(), 1e-4, fused=True)
    steps, tokens = 0, sizes.rows * sizes.context

    def train() -> None:
        ids = torch.randint(sizes.vocabulary, (sizes.rows, sizes.context + 1), device=sizes.device)
        with torch.autocast(sizes.device, torch.bfloat16):
            loss = loss_of(model, ids)
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()

    # Compile and warm up before joining, so that other islands do not wait.
    for _ in range(WARM_UP_STEPS):
        train()
    with heliotrope.join(
        None, model, optimizer, tokens=lambda: tokens, reconnect_timeout_s=60, quiet=True
    ) as island:
        synchronize(sizes.device)
        began_s = time.perf_counter()
        while not island.should_stop and time.perf_counter() - began_s < sizes.seconds:
            train()
            steps += 1
        synchronize(sizes.device)
        took_s = time.perf_counter() - began_s
    parameters = sum(parameter.numel() for parameter in model.parameters())
    # 2 FLOPs per parameter forward and 4 backward, plus attention.
    flop = 6 * parameters + 6 * sizes.layers * sizes.width * sizes.context
    result = {
        "parameters": parameters,
        "tokensPerS": steps * tokens / took_s,
        "tflopPerS": steps * tokens * flop / took_s / 1e12,
    }
    print(json.dumps(result), flush=True)


def synchronize(device: str) -> None:
    """Wait for all queued GPU work."""
    if device == "cuda":
        torch.cuda.synchronize()


if __name__ == "__main__":
    main(Sizes(**json.loads(sys.argv[1])))
