"""An optional replacement for plain PyTorch operators, and the self-test that compares the two."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

Function = Callable[..., Any]

# A kernel may have twice the relative error of the plain operators, plus one rounding to bfloat16 or two.
_ERROR_FACTOR, _ERROR_MARGIN = 2, 0.01


@dataclass(eq=False)
class Kernel:
    # Completes "training without".
    title: str
    # Imports the library and returns its function.
    load: Callable[[], Function]
    # Whether it is compiled at run time.
    needs_triton: bool = True
    _function: Function | None = None

    def on(self, x: Tensor) -> Function | None:
        """The function to use for `x`, if any. Float32 work, such as validation, never uses a kernel."""
        if self._function is None or torch.compiler.is_compiling():
            return None
        return self._function if torch.is_autocast_enabled(x.device.type) else None

    @contextmanager
    def using(self, function: Function) -> Iterator[None]:
        """Applies to all threads, because autograd recomputes checkpoints in its own."""
        self._function = function
        try:
            yield
        finally:
            self._function = None


@dataclass(frozen=True)
class Trial:
    """A computation with a model's own widths, which uses the kernel if it is on."""

    kernel: Kernel
    compute: Callable[..., Tensor]
    # Makes float32 arguments on the CPU. Each of them gets a gradient.
    example: Callable[[], Sequence[Tensor]]
    # The first arguments that training passes in 16 bits.
    half_arguments: int


class SelfTestError(Exception):
    """The message says why a kernel must not be used."""


def self_test(trial: Trial, function: Function, device: torch.device, dtype: torch.dtype) -> None:
    """Compare the result and every gradient with those of the plain operators in float32.

    :raises SelfTestError: if the kernel is less accurate than they are in `dtype`
    """
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(0)
        example = [each.to(dtype).float().to(device) for each in trial.example()]
    exact = _differentiate(trial, example, torch.float32)
    plain = _differentiate(trial, example, dtype)
    calls: list[None] = []

    def counted(*args: Any, **kwargs: Any) -> Any:
        calls.append(None)
        return function(*args, **kwargs)

    with trial.kernel.using(counted):
        fused = _differentiate(trial, example, dtype)
    if not calls:
        raise SelfTestError("it does not support this model's sizes")
    for number, (right, usual, got) in enumerate(zip(exact, plain, fused, strict=True)):
        usual_error, error = (float((each - right).norm() / right.norm()) for each in (usual, got))
        if not error <= _ERROR_FACTOR * usual_error + _ERROR_MARGIN:
            what = "gradient" if number else "result"
            raise SelfTestError(f"its {what} has an error of {error:.1%}, instead of {usual_error:.1%}")


@torch.enable_grad()
def _differentiate(trial: Trial, example: Sequence[Tensor], dtype: torch.dtype) -> list[Tensor]:
    leaves = [each.clone().requires_grad_() for each in example]
    # Copies, because a kernel may overwrite its arguments.
    given = [x.to(dtype if n < trial.half_arguments else x.dtype, copy=True) for n, x in enumerate(leaves)]
    is_half = dtype != torch.float32
    with torch.autocast(example[0].device.type, dtype if is_half else None, enabled=is_half):
        result = trial.compute(*given).float()
    direction = torch.randn(result.shape, generator=torch.Generator().manual_seed(0)).to(result.device)
    return [result.detach(), *torch.autograd.grad(result, leaves, direction)]
