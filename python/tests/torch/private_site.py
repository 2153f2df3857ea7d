"""A site with a known update: each step adds its value to every weight. Usage: private_site.py VALUE ROWS"""

import os
import sys

import torch
from torch import nn

import heliotrope

value, rows = float(sys.argv[1]), int(sys.argv[2])
is_noisy = "--noisy" in sys.argv
model = nn.Sequential(nn.Linear(100, 100, bias=False), *([] if is_noisy else [nn.BatchNorm1d(100)]))
nn.init.zeros_(model[0].weight)
optimizer = torch.optim.SGD(model.parameters(), 1.0)

with heliotrope.join(None, model, optimizer, tokens=lambda: rows, require_secure_aggregation=True) as island:
    while not island.should_stop:
        if "--crash" in sys.argv and island.global_step >= 4:
            os.killpg(0, 9)
        model[0].weight.grad = torch.full((100, 100), -value)
        if not is_noisy:
            model[1].running_mean += 10 * value
        optimizer.step()
