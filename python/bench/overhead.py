"""Overhead of `heliotrope.join`: alternates steps between a model in a run and an identical model outside it.

`npm run bench torch -- --only overhead` starts it, both directly and under torchrun.
"""

from __future__ import annotations

import json
import time
from statistics import median

import torch
import torch.distributed as dist
from hook_timer import HookTimer, Step
from small_llama import batch, join_ranks, llama, loss_of, sharded

import heliotrope

LAYERS, WIDTH, ROWS, CONTEXT = 4, 256, 4, 64
# Steps per turn inside and outside the run. Few are outside, because the island counts them as its own time.
INSIDE, ALONE = 8, 2


def main() -> None:
    torch.manual_seed(1)
    rank = join_ranks()
    models = [sharded(llama(LAYERS, WIDTH, CONTEXT)) for _ in range(2)]
    optimizers = [torch.optim.AdamW(model.parameters(), 1e-3) for model in models]
    ids = batch(rank, ROWS, CONTEXT)

    def step(which: int) -> None:
        loss_of(models[which], ids).backward()
        optimizers[which].step()
        optimizers[which].zero_grad()

    timer = HookTimer(models[0], optimizers[0])
    alone_s = []
    with heliotrope.join(None, models[0], optimizers[0], reconnect_timeout_s=60, quiet=True) as island:
        timer.joined()
        while not island.should_stop:
            for _ in range(ALONE):
                before_s = time.perf_counter()
                step(1)
                alone_s.append(time.perf_counter() - before_s)
            timer.resume()
            for _ in range(INSIDE):
                step(0)
                if island.should_stop:
                    break
    # Discard the first turn as warm-up.
    steps = min_over_ranks(timer.steps)[INSIDE:]
    between = [each for each in steps if not each.is_merge]
    if rank == 0:
        result = {
            "betweenShare": sum(each.hooks_s for each in between) / sum(each.whole_s for each in between),
            "mergesS": [each.hooks_s for each in steps if each.is_merge],
            "insidePerS": 1 / median(each.whole_s for each in between),
            "alonePerS": 1 / median(alone_s[ALONE:]),
        }
        print(json.dumps(result), flush=True)
    if dist.is_initialized():
        dist.destroy_process_group()


def min_over_ranks(steps: list[Step]) -> list[Step]:
    """Per step, the timing of the rank with the least hook time.

    An early rank waits for the others, in the hooks or in the next forward pass. That wait is not overhead.
    """
    if not dist.is_initialized():
        return steps
    ranks: list[list[Step]] = [[] for _ in range(dist.get_world_size())]
    dist.all_gather_object(ranks, steps)
    return [min(each, key=lambda step: step.hooks_s) for each in zip(*ranks, strict=True)]


if __name__ == "__main__":
    main()
