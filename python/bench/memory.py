"""A loop whose memory use is dominated by the model (short sequences), in a run or alone.

`npm run bench torch -- --only memory` starts it and measures its memory. Usage: memory.py WIDTH
"""

from __future__ import annotations

import sys

import torch
from small_llama import batch, llama, loss_of

import heliotrope

LAYERS, ROWS, CONTEXT, STEPS_ALONE = 8, 1, 16, 6


def main(width: int) -> None:
    torch.manual_seed(1)
    model = llama(LAYERS, width, CONTEXT)
    optimizer = torch.optim.AdamW(model.parameters(), 1e-4)
    step = 0
    with heliotrope.join(None, model, optimizer, reconnect_timeout_s=60, quiet=True) as island:
        while not island.should_stop and (island.is_in_run or step < STEPS_ALONE):
            loss_of(model, batch(step, ROWS, CONTEXT)).backward()
            optimizer.step()
            optimizer.zero_grad()
            step += 1
    print(sum(parameter.numel() for parameter in model.parameters()))


if __name__ == "__main__":
    main(int(sys.argv[1]))
