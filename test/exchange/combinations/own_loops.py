"""Runs one training loop of an external model for each number. Usage: own_loops.py LINK WIDTH NUMBER..."""

import multiprocessing
import multiprocessing.connection
import os
import sys

import torch
from torch import nn

import heliotrope

ROWS = 64


def train(number: int, link: str, width: int) -> None:
    torch.manual_seed(0)
    model = nn.Sequential(
        nn.Linear(8, width), nn.Tanh(), nn.Linear(width, width), nn.Tanh(), nn.Linear(width, 1)
    )
    # At the narrow model's learning rate, the wide one diverges even on one machine.
    optimizer = torch.optim.AdamW(model.parameters(), 0.16 / width)
    held_out = torch.randn(ROWS, 8)
    torch.manual_seed(number)

    def loss_of(rows: torch.Tensor) -> torch.Tensor:
        return nn.functional.mse_loss(model(rows), rows[:, :1] - rows[:, 1:2])

    @torch.no_grad()
    def evaluate(part: int, of: int) -> tuple[float, int]:
        rows = held_out[part::of]
        return float(loss_of(rows)) * len(rows), len(rows)

    name = f"loop-{number}"
    # Each site has its own key and privacy ledger.
    os.environ["HELIOTROPE_HOME"] = os.path.abspath(name)
    with heliotrope.join(link, model, optimizer, name=name, tokens=lambda: ROWS, evaluate=evaluate) as island:
        while not island.should_stop:
            loss = loss_of(torch.randn(ROWS, 8))
            loss.backward()
            optimizer.step()
            optimizer.zero_grad()
            island.loss(loss)


if __name__ == "__main__":
    torch.set_num_threads(1)
    # The first optimizer imports much of PyTorch. The forked loops share these imports.
    torch.optim.AdamW([torch.zeros(1, requires_grad=True)])
    context = multiprocessing.get_context("fork")
    loops = [
        context.Process(target=train, args=(int(number), sys.argv[1], int(sys.argv[2])), daemon=True)
        for number in sys.argv[3:]
    ]
    for loop in loops:
        loop.start()
    running = {loop.sentinel: loop for loop in loops}
    while running:
        ended = multiprocessing.connection.wait(running)
        for loop in [running.pop(sentinel) for sentinel in list(running) if sentinel in ended]:
            loop.join()
            if loop.exitcode:
                sys.exit(1)
