"""An optional replacement for plain PyTorch operators, and the self-test that compares the two."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from time import perf_counter
from typing import Any

import torch
from torch import Tensor

Function = Callable[..., Any]

# A kernel may have twice the relative error of the plain operators, plus one rounding to bfloat16 or two.
_ERROR_FACTOR, _ERROR_MARGIN = 2, 0.01
# The tokens of a timed pass. With few, only the cost of launching operators would be measured.
TIMED_TOKENS = 2048
# A timing has several passes, so that launches overlap as in training.
_TIMINGS, _PASSES_PER_TIMING = 5, 4


@dataclass(eq=False)
class Kernel:
    # Completes "training without".
    title: str
    # Imports the library and returns its function.
    load: Callable[[], Function]
    # Whether it is compiled at run time.
    needs_triton: bool = True
    _function: Function | None = None

    def on(self, x: Tensor | None) -> Function | None:
        """The function to use, if any. For an `x` outside autocast there is none: float32 uses no kernel."""
        return self._function if x is None or torch.is_autocast_enabled(x.device.type) else None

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
    # Like `example`, with the length of a training pass.
    timed_example: Callable[[], Sequence[Tensor]] | None = None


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


def speed_test(trial: Trial, function: Function, device: torch.device, dtype: torch.dtype) -> float:
    """How many times as fast as the plain operators the kernel is, forward and backward.

    Triton uses no tensor cores before Ampere, for example, while the plain operators do.

    :raises SelfTestError: if it is not faster
    """
    with torch.random.fork_rng(devices=[]):
        example = (trial.timed_example or trial.example)()
    leaves = [
        x.to(device, dtype if n < trial.half_arguments else x.dtype).requires_grad_()
        for n, x in enumerate(example)
    ]

    @torch.enable_grad()
    def both_passes() -> None:
        with torch.autocast(device.type, dtype):
            result = trial.compute(*leaves)
        torch.autograd.grad(result, leaves, torch.ones_like(result))

    plain_s = shortest_s(both_passes, device)
    with trial.kernel.using(function):
        fused_s = shortest_s(both_passes, device)
    if fused_s >= plain_s:
        raise SelfTestError(f"it takes {fused_s / plain_s:.2f} times as long as the plain operators here")
    return plain_s / fused_s


def shortest_s(work: Callable[[], object], device: torch.device) -> float:
    """The shortest of several timings, which leaves out compilation and other programs' use of the GPU."""
    wait, best_s = torch.get_device_module(device).synchronize, math.inf
    for _ in range(_TIMINGS):
        wait(device)
        started_s = perf_counter()
        for _ in range(_PASSES_PER_TIMING):
            work()
        wait(device)
        best_s = min(best_s, perf_counter() - started_s)
    return best_s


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
