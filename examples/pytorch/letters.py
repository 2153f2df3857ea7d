"""Trains a small character-level language model, alone or as an island of a run.

Alone:          python examples/pytorch/letters.py
In a run:       HELIOTROPE_INVITATION='https://…' python examples/pytorch/letters.py
"""

from pathlib import Path

import torch
from torch import nn

import heliotrope

TEXT = Path(__file__).parents[2] / "data/austen/emma.txt"
LETTERS, BEFORE, ROWS, STEPS = 128, 12, 256, 2_000

# More threads do not speed up this model, and several islands may share the machine.
torch.set_num_threads(1)
letters = torch.tensor([min(ord(letter), LETTERS - 1) for letter in TEXT.read_text()])
training, held_out = letters[:-20_000], letters[-20_000:]

# Predicts a letter from the previous twelve.
model = nn.Sequential(
    nn.Embedding(LETTERS, 24),
    nn.Flatten(),
    nn.Linear(24 * BEFORE, 256),
    nn.ReLU(),
    nn.Linear(256, LETTERS),
)
optimizer = torch.optim.AdamW(model.parameters(), 2e-3)


def loss_of(text: torch.Tensor, starts: torch.Tensor) -> torch.Tensor:
    rows = text[starts[:, None] + torch.arange(BEFORE + 1)]
    return nn.functional.cross_entropy(model(rows[:, :-1]), rows[:, -1])


@torch.no_grad()
def evaluate(part: int, of: int) -> tuple[float, int]:
    """Evaluate on one part of the held-out text. Returns the summed loss and the number of letters."""
    starts = torch.arange(len(held_out) - BEFORE)[part::of]
    return float(loss_of(held_out, starts)) * len(starts), len(starts)


with heliotrope.join(None, model, optimizer, tokens=lambda: ROWS, evaluate=evaluate) as island:
    step = 0
    # In a run, the coordinator decides when to stop.
    while not island.should_stop and (island.is_in_run or step < STEPS):
        loss = loss_of(training, torch.randint(len(training) - BEFORE, (ROWS,)))
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        island.loss(loss)
        step += 1

loss_sum, count = evaluate(0, 1)
print(f"after {step:,} steps the loss is {loss_sum / count:.3f} nats a letter")
