"""Casts weights again in the backward pass, instead of saving autocast's 16-bit copies.

FSDP2 frees a block's gathered weights after its forward pass, but the saved copies would add up to the whole
model on every rank. FSDP2's own mixed precision is not used: it would round the weights of norms, and cannot
be turned off for validation.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

import torch
from torch import Tensor

Restore = Callable[[], Tensor]


def recasting_weights() -> AbstractContextManager[None]:
    """A context for forward passes."""
    return torch.autograd.graph.saved_tensors_hooks(_pack, lambda restore: restore())


def _pack(saved: Tensor) -> Restore:
    node: Any = (saved if saved._base is None else saved._base).grad_fn
    is_cast = node is not None and node.name() == "ToCopyBackward0"
    weight = _weight_at(*node.next_functions[0]) if is_cast else None
    if weight is None:
        return saved.detach().detach
    dtype, view = saved.dtype, (saved.size(), saved.stride(), saved.storage_offset())
    # FSDP2 gathers the weight into the same storage before the block's backward pass.
    return lambda: weight.to(dtype).as_strided(*view)


def _weight_at(node: Any, output: int) -> Tensor | None:
    """The parameter, transposed parameter or expert's matrix whose gradient flows into `node`, if any."""
    if node is None:
        return None
    if hasattr(node, "variable"):
        return node.variable.detach()  # type: ignore[no-any-return]
    if node.name() not in ("TBackward0", "UnbindBackward0", "SelectBackward0"):
        return None
    source = _weight_at(*node.next_functions[0])
    if source is None or node.name() == "TBackward0":
        return None if source is None else source.t()
    index = output if node.name() == "UnbindBackward0" else node._saved_index
    return source[index] if node._saved_dim == 0 and 0 <= index < len(source) else None
