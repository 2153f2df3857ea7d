"""A site whose every step adds 1 to every weight. With --crash, it is killed after two rounds."""

import os
import sys
from typing import Any

import torch

import heliotrope


def train_ones(link: str | None = None, *, crashes: bool = False, **options: Any) -> None:
    model = torch.nn.Sequential(torch.nn.Linear(100, 100, bias=False))
    torch.nn.init.zeros_(model[0].weight)
    optimizer = torch.optim.SGD(model.parameters(), 1.0)
    with heliotrope.join(
        link, model, optimizer, tokens=lambda: 8, reconnect_timeout_s=60, **options
    ) as island:
        while not island.should_stop:
            if crashes and island.global_step >= 4:
                os.killpg(0, 9)
            model[0].weight.grad = torch.full((100, 100), -1.0)
            optimizer.step()


if __name__ == "__main__":
    train_ones(crashes="--crash" in sys.argv, require_secure_aggregation=True)
