"""Causal attention within each row of a packed sequence, by PyTorch's FlashAttention 2 (arXiv 2307.08691).

`torch.nn.attention.varlen` calls the same operator, but accepts grouped queries only from PyTorch 2.12 on.
"""

from __future__ import annotations

import torch
from torch import Tensor

from heliotrope.builtin.kernels.kernel import Kernel


def _attend(
    q: Tensor,
    k: Tensor,
    v: Tensor,
    query_offsets: Tensor,
    key_offsets: Tensor,
    longest: int,
    scale: float | None,
    window: int | None,
) -> Tensor:
    """The tensors are [tokens, heads, head width]. A row's queries are those of its last keys."""
    # No dropout, causal, no debug mask.
    arguments = (q, k, v, query_offsets, key_offsets, longest, longest, 0.0, True, False)
    left, right = (None, None) if window is None else (window - 1, 0)
    options = {"scale": scale, "window_size_left": left, "window_size_right": right}
    return torch.ops.aten._flash_attention_forward(*arguments, **options)[0]  # type: ignore[no-any-return]


VARLEN_ATTENTION = Kernel("variable-length FlashAttention", lambda: _attend, needs_triton=False)


def supports_heads(q: Tensor, v: Tensor) -> bool:
    return q.shape[-1] == v.shape[-1] <= 256 and q.shape[-1] % 8 == 0
