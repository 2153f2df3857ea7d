"""Abandons a training step whose device the owner needs. A step of a large model can take minutes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from torch import Tensor

# Set by the thread that reads Node's requests. It is never cleared, because Node then ends the process.
requested = threading.Event()

# Called by that thread when Node ends the process, which then unwinds no stack.
before_exit: list[Callable[[], None]] = []

_MAX_HOOKS = 32


class StepInterruptedError(Exception):
    """The step was abandoned before its update, so it changed nothing."""


def check_in_backward(parameters: Sequence[Tensor]) -> None:
    """Make backward passes raise `StepInterruptedError` within a layer or two of a request.

    Gradient hooks run outside compiled blocks, and work with every architecture.
    """

    def check(_parameter: Tensor) -> None:
        if requested.is_set():
            raise StepInterruptedError

    for parameter in parameters[:: len(parameters) // _MAX_HOOKS + 1]:
        parameter.register_post_accumulate_grad_hook(check)  # type: ignore[no-untyped-call]
