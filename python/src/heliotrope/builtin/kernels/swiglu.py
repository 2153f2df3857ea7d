"""SwiGLU by Liger Kernel (arXiv 2410.10989), which reads its inputs once and does not save the activation."""

from __future__ import annotations

import importlib

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.kernels.kernel import TIMED_TOKENS, Kernel, Trial

LIGER_SWIGLU = Kernel(
    "Liger's SwiGLU", lambda: importlib.import_module("liger_kernel.ops.swiglu").LigerSiLUMulFunction.apply
)


def swiglu(gate: Tensor, up: Tensor) -> Tensor:
    """silu(gate) · up. The backward pass may overwrite both, so nothing else may use them."""
    fused = LIGER_SWIGLU.on(gate)
    return F.silu(gate) * up if fused is None else fused(gate, up)


def swiglu_trial(width: int) -> Trial:
    def example(tokens: int = 3) -> list[Tensor]:
        return [torch.randn(2, tokens, width) for _ in range(2)]

    return Trial(LIGER_SWIGLU, swiglu, example, 2, lambda: example(TIMED_TOKENS // 2))
