"""An island of two ranks for `faults.ts`. Each step subtracts the vector of `test/shared/replay.ts`.

Usage: python faults_island.py LINK INDEX ELEMENTS FOLDER

Like torchrun, it starts both ranks again when one ends. It forks them, which saves importing PyTorch each time, and
prints their process ids as one line.
"""

import os
import signal
import sys
import time
import traceback

import torch
import torch.distributed as dist

import heliotrope
import heliotrope.torch

LINK, INDEX, ELEMENTS, FOLDER = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4]
RANKS = 2
STEP = 2**-10


def train(rank: int, attempt: int) -> None:
    dist.init_process_group(
        "gloo", init_method=f"file://{FOLDER}/store-{INDEX}-{attempt}", rank=rank, world_size=RANKS
    )
    positions = torch.arange(ELEMENTS)
    model = torch.nn.Module()
    model.weight = torch.nn.Parameter(positions % 251 / 256)
    step = torch.where((positions >> INDEX) & 1 == 1, STEP, -STEP)
    optimizer = torch.optim.SGD(model.parameters(), lr=1)
    name = f"island-{INDEX}"
    with heliotrope.join(
        LINK, model, optimizer, name=name, tokens=lambda: 1, state=f"{FOLDER}/{name}"
    ) as island:
        while not island.should_stop:
            model.weight.grad = step
            optimizer.step()


def start(rank: int, attempt: int) -> int:
    if pid := os.fork():
        return pid
    try:
        train(rank, attempt)
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def main() -> None:
    torch.set_num_threads(1)
    # The first optimizer imports much of PyTorch's compiler.
    torch.optim.SGD([torch.nn.Parameter(torch.zeros(1))], lr=1).step()
    for attempt in range(1_000):
        ranks = {start(rank, attempt) for rank in range(RANKS)}
        print(*ranks, flush=True)
        has_failed = False
        while ranks:
            pid, status = os.wait()
            ranks.remove(pid)
            has_failed |= status != 0
            for other in ranks if has_failed else ():
                os.kill(other, signal.SIGKILL)
        if not has_failed:
            return
        time.sleep(0.05)


main()
