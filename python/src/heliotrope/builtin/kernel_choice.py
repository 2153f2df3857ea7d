"""Chooses the maintained kernels (`kernels/`) that a learner's 16-bit passes use on a GPU.

Each kernel must first be accurate and faster on the device, with the model's own widths. The plain operators
are the fallback, which the memory plan assumes and verifiers use.

The self-test runs in this process, because a provider would take a child process on the GPU for its owner's
program, and pause.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import numpy as np
import torch
from torch import Tensor, nn

from heliotrope import _interruption, _platform, _toolchain
from heliotrope._interruption import StepInterruptedError
from heliotrope.builtin import devices
from heliotrope.builtin.kernels.delta_rule import delta_rule_trial
from heliotrope.builtin.kernels.flex_attention import flex_attention_trial, has_sinks
from heliotrope.builtin.kernels.grouped_mm import grouped_mm_trial
from heliotrope.builtin.kernels.kernel import (
    TIMED_TOKENS,
    Function,
    Kernel,
    SelfTestError,
    Trial,
    self_test,
    speed_test,
)
from heliotrope.builtin.kernels.varlen_attention import VARLEN_ATTENTION
from heliotrope.builtin.models.attention import chunked_modules, eager_attention_of
from heliotrope.builtin.models.experts import holds_experts
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.libraries import install_command, summary_of
from heliotrope.builtin.models.packed import Packed
from heliotrope.builtin.plan import Plan
from heliotrope.errors import HelioError

# A smaller model's step is too short to repay the start of a kernel.
_MIN_PARAMETERS = 300_000_000
# A kernel whose self-test ended the process is left out for this long. The owner may have ended it instead.
_CRASH_MEMORY_S = 86_400


class Kernels:
    """Without `choose`, no kernel is used.

    :param report: receives a sentence for the kernels that are used, and for each that is not
    """

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._functions: dict[Kernel, Function] = {}
        self._may_repeat = False

    def choose(self, model: nn.Module, device: torch.device, plan: Plan, *, records: bool) -> None:
        """:param model: on the meta device, so that the self-tests have the GPU's memory"""
        dtype = devices.HALF_TYPES.get(plan.precision)
        if dtype is None:
            return
        trials = trials_of(model) if is_worthwhile(model, device) else []
        is_packed = records and isinstance(model, LanguageModel) and model.packs and model.fused_heads > 0
        if is_packed and devices.has_varlen_attention(device):
            trials.append(varlen_attention_trial(*model.attention_shape))  # type: ignore[misc]
        self._test(trials, device, dtype)
        devices.release_cache(device)
        if self._functions:
            self._report(f"training with {self._titles()}")

    def _test(self, trials: list[Trial], device: torch.device, dtype: torch.dtype) -> None:
        """The trials hold device memory until this returns."""
        for trial in trials:
            self._may_repeat = True
            try:
                self._functions[trial.kernel] = _tested(trial, device, dtype, self._report)
            except SelfTestError as error:
                self._report(f"training without {trial.kernel.title}: {error}")

    @contextmanager
    def active(self) -> Iterator[None]:
        with ExitStack() as stack:
            for kernel, function in self._functions.items():
                stack.enter_context(kernel.using(function))
            yield

    def give_up(self, error: Exception) -> bool:
        """Stop using all kernels after a pass failed. Returns whether to repeat the pass.

        The answer does not depend on the self-tests, because sharded ranks must all repeat it or none.
        """
        if not self._may_repeat or isinstance(error, HelioError | StepInterruptedError):
            return False
        if self._functions:
            self._report(f"a step failed ({summary_of(error)}); continuing without {self._titles()}")
        self._functions, self._may_repeat = {}, False
        return True

    def _titles(self) -> str:
        return " and ".join(kernel.title for kernel in self._functions)


def is_worthwhile(model: nn.Module, device: torch.device) -> bool:
    return device.type in ("cuda", "xpu") and sum(p.numel() for p in model.parameters()) >= _MIN_PARAMETERS


def trials_of(model: nn.Module) -> list[Trial]:
    """One for each kernel that a large model can use, whatever its data."""
    trials = [
        *(flex_attention_trial(m, eager_attention_of(m)) for m in chunked_modules(model) if has_sinks(m)),
        *filter(None, map(delta_rule_trial, model.modules())),
        *(
            grouped_mm_trial(*stack.shape[1:])
            for name, stack in model.named_parameters()
            if holds_experts(name, stack) and not stack.requires_grad
        ),
    ]
    first: dict[Kernel, Trial] = {}
    for trial in trials:
        first.setdefault(trial.kernel, trial)
    return list(first.values())


def varlen_attention_trial(heads: int, key_heads: int, width: int) -> Trial:
    """Rows of unequal length, of which two share a prefix; with a window and without."""

    def compute(q: Tensor, k: Tensor, v: Tensor) -> Tensor:
        tokens = np.arange(q.shape[1])
        first, second, *others = np.split(tokens, len(tokens) * np.array([7, 10, 12, 19, 20]) // 32)
        packed = Packed([first, np.concatenate([first[:-3], second]), *others], q.device, shares=True)
        return torch.stack([packed.attend(q, k, v, None, window) for window in (None, 50)])

    def example(tokens: int = 320) -> list[Tensor]:
        return [torch.randn(1, tokens, count, width) for count in (heads, key_heads, key_heads)]

    return Trial(VARLEN_ATTENTION, compute, example, 3, lambda: example(TIMED_TOKENS))


def missing_triton(device: torch.device) -> str | None:
    """Why Triton cannot compile for the device, if so."""
    if not devices.has_gpu_compiler(device):
        return "Triton is not installed or does not support this GPU"
    missing = _toolchain.missing_for_triton()
    return missing and f"Triton needs {missing}"


def _tested(trial: Trial, device: torch.device, dtype: torch.dtype, say: Callable[[str], None]) -> Function:
    """:raises SelfTestError: if the kernel is missing, wrong or slow"""
    if trial.kernel.needs_triton and (reason := missing_triton(device)):
        raise SelfTestError(reason)
    with _remembering_crash(trial.kernel, device):
        try:
            function = trial.kernel.load()
            if trial.kernel.needs_triton:
                say(f"testing {trial.kernel.title}; its first compilation can take a few minutes")
            with devices.tf32(False):
                self_test(trial, function, device, dtype)
                speedup = speed_test(trial, function, device, dtype)
            say(f"tested {trial.kernel.title}: {speedup:.2f} times as fast as the plain operators")
            return function
        except SelfTestError as error:
            reason = str(error)
        except ModuleNotFoundError as error:
            package = (error.name or "it").partition(".")[0]
            command = install_command("--no-deps einops fla-core")
            reason = f"{package} is not installed (run {command})"
        except Exception as error:
            reason = f"its self-test failed ({summary_of(error)})"
        # After an illegal memory access, this raises too, and the process cannot use the GPU again.
        torch.zeros((), device=device).item()
    raise SelfTestError(reason)


@contextmanager
def _remembering_crash(kernel: Kernel, device: torch.device) -> Iterator[None]:
    """The test runs in this process, because the island would pause for another one that uses the GPU."""
    name = "".join(filter(str.isalnum, f"{kernel.title}{device}"))
    marker = Path(os.environ.get("HELIOTROPE_HOME") or _platform.default_state_folder(), "kernel-tests", name)
    with suppress(OSError):
        if 0 <= time.time() - marker.stat().st_mtime < _CRASH_MEMORY_S:
            raise SelfTestError(f"its last self-test did not finish (to try again, delete {marker})")
    with suppress(OSError):
        marker.parent.mkdir(parents=True, exist_ok=True)
        marker.touch()

    def forget() -> None:
        with suppress(OSError):
            marker.unlink()

    # A pause or a stop during a long compilation is no crash.
    _interruption.before_exit.append(forget)
    try:
        yield
    except KeyboardInterrupt:
        forget()
        raise
    finally:
        _interruption.before_exit.remove(forget)
    forget()
