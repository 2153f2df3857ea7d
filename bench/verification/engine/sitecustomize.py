"""Varies the PyTorch engine's arithmetic. Python imports this file at start-up, from `PYTHONPATH`.

- `BENCH_ATTENTION=math`: attention uses separate matrix products instead of the fused kernel.
- `BENCH_FAST_BFLOAT16=1`: matrix products use `fast_bfloat16.py`.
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


def _use_fast_bfloat16() -> None:
    from fast_bfloat16 import FastBfloat16

    from heliotrope.builtin.passes import TextPasses

    real_accumulate = TextPasses.accumulate

    def accumulate(*given: Any) -> Any:
        with FastBfloat16():
            return real_accumulate(*given)

    TextPasses.accumulate = accumulate


if "HELIOTROPE_ENGINE" in os.environ:
    if os.environ.get("BENCH_FAST_BFLOAT16") == "1":
        _use_fast_bfloat16()
    if os.environ.get("BENCH_ATTENTION") == "math":
        import torch

        # This switch also applies to the CPU's fused kernel.
        torch.backends.cuda.enable_flash_sdp(False)
    if os.environ.get("BENCH_SKIP_BLOCK") == "1":
        _skip_middle_block()
