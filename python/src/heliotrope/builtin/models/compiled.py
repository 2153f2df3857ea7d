"""Calls a function through `torch.compile`, so that one compilation serves all layers and all lengths."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_leaves

from heliotrope.builtin.models.packed import Packed


@cache
def _compiled(function: Callable[..., Any]) -> Callable[..., Any]:
    # Without `fullgraph`, unsupported code would silently become many small graphs.
    return torch.compile(function, fullgraph=True)


def call_compiled(
    function: Callable[..., Any], varying_sizes: Iterable[tuple[Tensor, int]], *args: Any, **kwargs: Any
) -> Any:
    """:param varying_sizes: each tensor whose size differs between calls, and that dimension"""
    for tensor, dimension in varying_sizes:
        torch._dynamo.maybe_mark_dynamic(tensor, dimension)
    return _compiled(function)(*args, **kwargs)


def compiled_block(block: nn.Module, x: Tensor, *args: Any, **kwargs: Any) -> Any:
    """The `forward` of the block's class, for x [batch, tokens, width]."""
    leaves, varying_sizes = tree_leaves((args, kwargs)), []
    # Without this, the first block of a frozen base would need a graph of its own.
    x = x if x.requires_grad else x.detach().requires_grad_()
    for packed in (each for each in leaves if isinstance(each, Packed)):
        by_token = [
            each for each in (x, *leaves) if isinstance(each, Tensor) and each.shape[:2] == x.shape[:2]
        ]
        varying_sizes = [*packed.varying_sizes(), *((each, 1) for each in by_token)]
    return call_compiled(_forward, varying_sizes, block, x, *args, **kwargs)


def _forward(block: nn.Module, *args: Any, **kwargs: Any) -> Any:
    return type(block).forward(block, *args, **kwargs)
