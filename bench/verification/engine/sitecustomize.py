"""Varies the PyTorch engine's arithmetic. Python imports this file at start-up, from `PYTHONPATH`.

- `BENCH_ATTENTION=math`: attention uses separate matrix products instead of the fused kernel.
- `BENCH_SKIP_BLOCK=1`: the middle transformer block is left out.
"""

from __future__ import annotations

import os
from typing import Any


def _skip_middle_block() -> None:
    from heliotrope.builtin.models.language_model import Blocks

    real_forward = Blocks.forward

    def forward(blocks: Blocks, *given: Any) -> Any:
        blocks[len(blocks) // 2].forward = lambda x, *_: x
        return real_forward(blocks, *given)

    Blocks.forward = forward


if "HELIOTROPE_ENGINE" in os.environ:
    if os.environ.get("BENCH_ATTENTION") == "math":
        import torch

        # This switch also applies to the CPU's fused kernel.
        torch.backends.cuda.enable_flash_sdp(False)
    if os.environ.get("BENCH_SKIP_BLOCK") == "1":
        _skip_middle_block()
