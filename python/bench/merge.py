"""Measures how long merges stall a large model. Steps take a fixed time and leave the CPU idle, as on a GPU.

Started by `npm run bench torch -- --only merge`. Usage: merge.py MATRICES STEP_S (4.2 M parameters per
matrix)
"""

from __future__ import annotations

import json
import sys
import time

import torch
from hook_timer import HookTimer
from torch import nn

import heliotrope

SIDE = 2048
RATE = 1e-5


def main(matrices: int, step_s: float) -> None:
    torch.manual_seed(1)
    model = nn.ModuleList([nn.Linear(SIDE, SIDE, bias=False) for _ in range(matrices)])
    optimizer = torch.optim.SGD(model.parameters(), RATE)
    gradient = torch.randn(SIDE, SIDE)
    for parameter in model.parameters():
        parameter.grad = gradient
    timer = HookTimer(model, optimizer)
    with heliotrope.join(
        None, model, optimizer, tokens=lambda: 1, reconnect_timeout_s=60, quiet=True
    ) as island:
        timer.joined()
        while not island.should_stop:
            end_s = time.perf_counter() + step_s
            gradient.normal_()
            time.sleep(max(0.0, end_s - time.perf_counter()))
            optimizer.step()
    # Drop the last step, which waits for the end of the run.
    steps = timer.steps[:-1]
    hooks_s, whole_s = sum(each.hooks_s for each in steps), sum(each.whole_s for each in steps)
    merges_s = [each.hooks_s for each in steps if each.is_merge]
    print(json.dumps({"parameters": matrices * SIDE**2, "share": 1 - hooks_s / whole_s, "mergesS": merges_s}))


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]))
