"""Observes a user's modules without changing what the loop can do with them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import nn
from torch.utils.hooks import RemovableHandle


def before_forward(module: nn.Module, observe: Callable[..., None]) -> list[RemovableHandle]:
    """Call `observe(module, args, kwargs)` before each forward pass. TorchScript has no hooks."""
    if isinstance(module, torch.jit.ScriptModule):
        return []
    return [module.register_forward_pre_hook(_Hook(observe), with_kwargs=True)]


class _Hook:
    """Its copies do nothing. A loop may copy or pickle its model, which a process group would prevent."""

    def __init__(self, observe: Callable[..., None] | None = None) -> None:
        self._observe = observe

    def __call__(self, *arguments: Any) -> None:
        if self._observe is not None:
            self._observe(*arguments)

    def __reduce__(self) -> tuple[type[_Hook], tuple[()]]:
        return _Hook, ()
