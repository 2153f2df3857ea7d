"""Attention with sinks and a sliding window, as in gpt-oss, by PyTorch's FlexAttention (arXiv 2412.05496).

It stores no scores, and skips the blocks of keys outside the window.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from types import SimpleNamespace
from typing import Any

import torch
from torch import Tensor, nn

from heliotrope.builtin.kernels.kernel import TIMED_TOKENS, Function, Kernel, Trial

_BLOCK = 128
# Shorter rows have few scores, and would each need another compilation.
MIN_TOKENS = 384


def _attend(query: Tensor, key: Tensor, value: Tensor, sinks: Tensor, blocks: Any, scale: float) -> Tensor:
    from torch.nn.attention.flex_attention import AuxRequest, flex_attention

    output, aux = flex_attention(
        query, key, value, block_mask=blocks, scale=scale, enable_gqa=True, return_aux=AuxRequest(lse=True)
    )
    assert aux.lse is not None
    # A sink adds exp(sink) to the softmax's denominator, exp(lse).
    share = torch.sigmoid(aux.lse - sinks[:, None])
    return (output * share[..., None]).to(value.dtype).transpose(1, 2)


def _load() -> Function:
    # Without `fullgraph`, too many recompilations would silently fall back to storing all scores.
    return torch.compile(_attend, dynamic=True, fullgraph=True)


FLEX_ATTENTION = Kernel("FlexAttention", _load)


def has_sinks(module: nn.Module) -> bool:
    """Other models with sinks have other masks, which a window does not describe."""
    return type(module).__name__ == "GptOssAttention"


@lru_cache(maxsize=4)
def block_mask(length: int, window: int, device: torch.device) -> Any:
    """Each query sees itself and the `window` − 1 keys before. `create_block_mask` needs length² bytes."""
    from torch.nn.attention.flex_attention import BlockMask

    blocks = torch.arange(-(-length // _BLOCK), dtype=torch.int32, device=device)
    first = (blocks * _BLOCK - window + 1).clamp(min=0) // _BLOCK
    # A tensor, so that all layers share one compilation.
    limit = torch.full((), window, dtype=torch.int32, device=device)
    return BlockMask.from_kv_blocks(
        (blocks - first + 1)[None, None],
        ((first[:, None] + blocks) % len(blocks))[None, None],
        BLOCK_SIZE=_BLOCK,
        mask_mod=lambda _row, _head, query, key: (key <= query) & (query - key < limit),
        seq_lengths=(length, length),
    )


def attend_with_sinks(module: Any, query: Tensor, key: Tensor, value: Tensor) -> Tensor | None:
    """The result of the model's eager attention without padding; None if the kernel is off or does not apply.

    :param query: [batch, heads, length, head width]; `key` and `value` may have fewer heads
    :returns: [batch, length, heads, head width]
    """
    fused, length = FLEX_ATTENTION.on(query), query.shape[2]
    if fused is None or length < MIN_TOKENS or key.shape[2] != length:
        return None
    blocks = block_mask(length, module.sliding_window or length, query.device)
    # RoPE returns float32 even under autocast.
    dtype = torch.get_autocast_dtype(query.device.type)
    # One row at a time and in one layout, because each other case would be compiled too.
    rows = (torch.split(each.to(dtype).contiguous(), 1) for each in (query, key, value))
    return torch.cat([fused(*row, module.sinks, blocks, module.scaling) for row in zip(*rows, strict=True)])


def flex_attention_trial(module: Any, eager: Callable[..., Any]) -> Trial:
    """A layer with the window of `module`, and one without.

    :param eager: the model's own attention function
    """
    heads, groups = len(module.sinks), module.num_key_value_groups

    def compute(query: Tensor, key: Tensor, value: Tensor) -> Tensor:
        length = query.shape[2]
        places = torch.arange(length, device=query.device)
        distances, results = places[:, None] - places, []
        sinks = nn.Parameter(torch.linspace(-2, 6, heads, device=query.device), module.sinks.requires_grad)
        for window in (module.sliding_window, None):
            layer = SimpleNamespace(sinks=sinks, sliding_window=window, scaling=module.scaling)
            layer.num_key_value_groups, layer.training = groups, False
            result = attend_with_sinks(layer, query, key, value)
            if result is None:
                mask = torch.where((distances >= 0) & (distances < (window or length)), 0, -torch.inf)
                result = eager(layer, query, key, value, mask, module.scaling)[0]
            results.append(result)
        return torch.stack(results)

    def example(length: int = MIN_TOKENS + 32) -> list[Tensor]:
        return [torch.randn(1, n, length, module.head_dim) for n in (heads, heads // groups, heads // groups)]

    # Eager attention keeps all scores, so a whole pass would not fit a small GPU.
    return Trial(FLEX_ATTENTION, compute, example, 3, lambda: example(TIMED_TOKENS // 2))
