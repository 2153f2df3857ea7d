"""Keeps the attention scores of `transformers` models, which grow with the square of the length, bounded.

A model that cannot use PyTorch's fused attention, such as gpt-oss, runs the library's own eager function on
chunks of queries, each of them checkpointed (Rabe and Staats, arXiv 2112.05682). The replacements below
compute the same values as the functions that they wrap. FlexAttention takes over if it passed its self-test.
Packed rows pass through the eager function one by one, and replace the fused one with their own.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from heliotrope.builtin.kernels.flex_attention import attend_with_sinks, has_sinks
from heliotrope.builtin.models.layers import causal_mask, groups_queries
from heliotrope.builtin.models.packed import Packed

_CPU_CHUNK_SCORES, _GPU_CHUNK_SCORES = 2**24, 2**26
_EAGER = "eager_attention_forward"


def chunk_scores(device: torch.device) -> int:
    return _CPU_CHUNK_SCORES if device.type == "cpu" else _GPU_CHUNK_SCORES


def chunked_modules(model: nn.Module) -> list[nn.Module]:
    """The attention modules whose eager function `bound_attention` replaces."""
    return [
        module
        for module in model.modules()
        if getattr(getattr(module, "config", None), "_attn_implementation", None) == "eager"
        and _EAGER in _names_in(type(module).forward)
    ]


def _names_in(function: Any) -> tuple[str, ...]:
    while hasattr(function, "__wrapped__"):
        function = function.__wrapped__
    return function.__code__.co_names  # type: ignore[no-any-return]


def eager_attention_of(module: nn.Module) -> Callable[..., Any]:
    """The library's own function for one of `chunked_modules`."""
    eager = getattr(sys.modules[type(module).__module__], _EAGER)
    return eager.args[0] if isinstance(eager, partial) else eager  # type: ignore[no-any-return]


def bound_attention(model: nn.Module) -> None:
    for module in chunked_modules(model):
        source = sys.modules[type(module).__module__]
        eager = getattr(source, _EAGER, None)
        if eager is not None and not isinstance(eager, partial):
            setattr(source, _EAGER, partial(_attend_eagerly, eager))
        vars(module)["chunks_queries"] = True
    sdpa: Any = sys.modules.get("transformers.integrations.sdpa_attention")
    if hasattr(sdpa, "use_gqa_in_sdpa") and not isinstance(sdpa.use_gqa_in_sdpa, partial):
        sdpa.use_gqa_in_sdpa = partial(_groups_queries, sdpa.use_gqa_in_sdpa)
    functions = getattr(sys.modules.get("transformers.modeling_utils"), "ALL_ATTENTION_FUNCTIONS", None)
    if functions is not None and not isinstance(functions["sdpa"], partial):
        functions["sdpa"] = partial(_attend_fused, functions["sdpa"])


def packed_arguments(packed: Packed) -> dict[str, Any]:
    """For the forward pass of a model after `bound_attention`. The library hands them down to attention."""
    # The library builds no mask if it gets one with four dimensions. This one has the element per token that
    # its router loss reads, in a shape that fails in any attention that ignores the packing.
    unusable = torch.ones_like(packed.tokens, dtype=torch.bool).view(-1, 1, 1, 1)
    return {"position_ids": packed.positions, "attention_mask": unusable, "packed": packed}


def _attend_fused(fused: Callable[..., Any], module: nn.Module, *args: Any, **kwargs: Any) -> Any:
    """`args` begin with q, k and v [1, heads, tokens, head width]. The result has the tokens first."""
    if "packed" not in kwargs:
        return fused(module, *args, **kwargs)
    q, k, v = (each.transpose(1, 2) for each in args[:3])
    if torch.is_autocast_enabled(v.device.type):
        v = v.to(torch.get_autocast_dtype(v.device.type))
    mixed = kwargs["packed"].attend(q, k, v, kwargs.get("scaling"), kwargs.get("sliding_window"))
    return mixed.unflatten(2, (q.shape[2], -1)), None


def _groups_queries(original: Callable[..., bool], mask: Tensor | None, key: Tensor, *more: Any) -> bool:
    dtype = torch.get_autocast_dtype("cuda") if torch.is_autocast_enabled("cuda") else key.dtype
    return groups_queries(key, dtype, mask) and original(mask, key, *more)


def _attend_eagerly(
    eager: Callable[..., Any],
    module: nn.Module,
    query: Tensor,
    key: Tensor,
    value: Tensor,
    *args: Any,
    packed: Packed | None = None,
    **kwargs: Any,
) -> Any:
    """`query` is [batch, heads, length, head width]. The mask, [batch, 1, length, length], is in `args`."""
    mask, *others = args or (None,)
    if packed is not None:
        mixed = []
        for row in packed.rows_of(*(each[0].transpose(0, 1) for each in (query, key, value))):
            q, k, v = (each.transpose(0, 1)[None] for each in row)
            mixed.append(_attend_in_chunks(eager, module, q, k, v, None, *others, **kwargs))
        return torch.cat(mixed, dim=1), None
    # Another tensor with a value per position, such as a position bias, would have to be cut too.
    is_plain = not any(isinstance(each, Tensor) and each.ndim > 2 for each in (*others, *kwargs.values()))
    is_square = isinstance(mask, Tensor) and mask.shape[-2:] == (query.shape[2],) * 2
    if not (hasattr(module, "chunks_queries") and is_plain and is_square):
        return eager(module, query, key, value, *args, **kwargs)
    return _attend_in_chunks(eager, module, query, key, value, *args, **kwargs), None


def _attend_in_chunks(
    eager: Callable[..., Any],
    module: nn.Module,
    query: Tensor,
    key: Tensor,
    value: Tensor,
    mask: Tensor | None,
    *others: Any,
    **kwargs: Any,
) -> Tensor:
    """The queries are those of the last keys. Without a mask, each chunk makes its own."""
    if has_sinks(module) and (fused := attend_with_sinks(module, query, key, value)) is not None:
        return fused
    batch, heads, length, _ = query.shape
    size = max(1, chunk_scores(query.device) // (batch * heads * key.shape[2]))

    def attend(queries: Tensor, key: Tensor, value: Tensor, begin: int) -> Tensor:
        count = queries.shape[2]
        # A causal mask hides all later keys.
        end = key.shape[2] - length + begin + count
        if mask is None:
            sees = causal_mask(count, end, kwargs.get("sliding_window"), key.device)
            own = torch.where(sees, 0, -torch.inf)[None, None]
        else:
            own = mask[..., begin:end, :end]
        return eager(module, queries, key[:, :, :end], value[:, :, :end], own, *others, **kwargs)[0]  # type: ignore[no-any-return]

    run: Callable[..., Tensor] = attend
    if torch.is_grad_enabled():
        run = partial(checkpoint, attend, use_reentrant=False, preserve_rng_state=False)
    chunks = torch.split(query, size, dim=2)
    return torch.cat([run(each, key, value, size * i) for i, each in enumerate(chunks)], dim=1)
