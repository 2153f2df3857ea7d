"""A site whose every step adds 1 to every weight. With --crash, it is killed after two rounds."""

import os
import sys

import torch

import heliotrope

model = torch.nn.Sequential(torch.nn.Linear(100, 100, bias=False))
torch.nn.init.zeros_(model[0].weight)
optimizer = torch.optim.SGD(model.parameters(), 1.0)

with heliotrope.join(None, model, optimizer, tokens=lambda: 8, require_secure_aggregation=True) as island:
    while not island.should_stop:
        if "--crash" in sys.argv and island.global_step >= 4:
            os.killpg(0, 9)
        model[0].weight.grad = torch.full((100, 100), -1.0)
        optimizer.step()
