"""Decides whether to compile a learner's blocks, and whether to use `inner.eightBitProducts`.

Training starts without the compiler. After a few steps, their time and the run's length tell whether a faster
variant would repay its compilation. A variant then repeats the next batch beside the plain operators, and is
kept only if it gives the same loss and gradient sooner. The state folder remembers each variant's speed.
"""

from __future__ import annotations

import gc
import hashlib
import json
import math
import statistics
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from heliotrope import _toolchain
from heliotrope.builtin import devices
from heliotrope.builtin.kernel_choice import missing_triton
from heliotrope.builtin.kernels import eight_bit
from heliotrope.builtin.models.frozen import FrozenMatrix
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.libraries import summary_of
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.builtin.plan import Plan
from heliotrope.builtin.ranks import Ranks
from heliotrope.version import VERSION

# The first step also loads the GPU's kernels, and is not counted.
_TIMED_STEPS = 3
# Assumed: a first compilation, and one that the compiler's cache has.
_COLD_S, _CACHED_S = 40, 15
# The passes of a comparison, in steps.
_REHEARSAL_STEPS = 4
# Assumed until they are measured: the speedup of compiling, and the share of a compiled step that 8-bit
# products shorten, after the cost of rounding.
_COMPILED_SPEEDUP, _PRODUCT_SHARE = 1.25, 0.6
# A run this many times as long as a compilation tries every variant.
_LONG_RUN = 100
# A smaller gain may be noise. Rounding to 8 bits must be worth more.
_MIN_SPEEDUP, _MIN_ROUNDED_SPEEDUP = 1.03, 1.1
# Smaller matrices take longer to round than 8 bits save, as do slower products.
_MIN_ROUNDED_WEIGHTS, _MIN_PRODUCT_SPEEDUP = 500_000_000, 1.3
# Relative errors. Two bfloat16 gradients differ by about 0.05, and unrelated ones by 1.4.
_MAX_LOSS_ERROR, _MAX_GRADIENT_ERROR, _MAX_ROUNDED_GRADIENT_ERROR = 0.005, 0.2, 0.4
# A loss below this is compared as if it were this high, because rounding errors do not shrink with it.
_MIN_LOSS = 0.5
_GRADIENT_SAMPLE = 2**20
_COMPILED = "compiled"


class Outcome(NamedTuple):
    """Of one rank's passes over a batch."""

    loss: float
    gradient: Tensor

    @classmethod
    def of(cls, loss: Tensor, gradients: Tensor) -> Outcome:
        """Waits for the device."""
        return cls(float(loss), gradients[:: len(gradients) // _GRADIENT_SAMPLE | 1].clone())


Rehearse = Callable[[Plan], Outcome]


class _Verdict(NamedTuple):
    # Over the plain operators; 0 if the variant must not be used.
    speedup: float
    problem: str | None = None


class Tuner:
    """All ranks must make the same calls in order.

    :param wanted: True compiles at the first step whatever the gain, and False never
    :param report: receives a sentence for each variant that is tried
    """

    def __init__(
        self,
        job: Mapping[str, Any],
        model: nn.Module,
        device: torch.device,
        ranks: Ranks,
        report: Callable[[str], None],
        *,
        wanted: bool | None,
    ) -> None:
        self._job, self._model, self._device, self._ranks, self._report = job, model, device, ranks, report
        self._is_forced = wanted is True
        # A CPU's results stay reproducible, which a decision by measured times would prevent.
        self._is_open = self._is_forced or (wanted is None and tunes_on(device))
        self._steps_s: list[float] = []

    def count_step(self, duration_s: float) -> None:
        if self._is_open:
            self._steps_s.append(duration_s)

    def tuned(self, plan: Plan, steps_left: float, rehearse: Rehearse, *, may_round: bool) -> Plan:
        """The plan for the next step. It changes at most once.

        :param rehearse: runs that step's passes
        :param may_round: whether the island may use 8-bit products
        """
        if not (self._is_open and (self._is_forced or len(self._steps_s) > _TIMED_STEPS)):
            return plan
        self._is_open = False
        if obstacle := self._ranks.of_first(lambda: self._obstacle(plan, steps_left)):
            self._report(f"training without torch.compile, {obstacle}")
        if obstacle is not None:
            return plan
        return self._fastest(plan, steps_left, rehearse, may_round)

    def _obstacle(self, plan: Plan, steps_left: float) -> str | None:
        """Why the model cannot be compiled, if so. Empty if the user need not know."""
        model = self._model
        compiles = model.compiles if isinstance(model, LanguageModel) else not isinstance(model, TaskModel)
        if plan.sharded or plan.streamed_layers or not compiles:
            kind = "a sharded model" if plan.sharded else "a streamed base" if compiles else "this model type"
            return f"which {kind} does not use" if self._is_forced else ""
        if not self._is_forced and not (
            isinstance(model, LanguageModel) and self._run_s(steps_left) > _CACHED_S
        ):
            return ""
        missing = None if self._device.type == "cpu" else missing_triton(self._device)
        return missing and f"because {missing}"

    def _run_s(self, steps_left: float) -> float:
        return steps_left * statistics.median(self._steps_s[1:])

    def _fastest(self, plan: Plan, steps_left: float, rehearse: Rehearse, may_round: bool) -> Plan:
        known = self._ranks.of_first(lambda: self._recall(plan))
        expected = self._ranks.of_first(lambda: self._expected(plan, known, may_round))
        best, best_speedup = plan, 0.0 if self._is_forced else 1.0
        for name in sorted(expected, key=lambda each: -expected[each]):
            gains = (best_speedup, expected[name], name in known)
            if not (self._is_forced or self._ranks.of_first(lambda: self._pays(steps_left, *gains))):  # noqa: B023
                continue
            variant = replace(plan, compiled=True, products=None if name == _COMPILED else name)  # type: ignore[arg-type]
            title = "torch.compile" if variant.products is None else f"{name} products"
            self._report(f"testing {title}; its first compilation can take a minute")
            verdict = min(self._ranks.gather(self._compare(plan, variant, rehearse)), key=lambda v: v.speedup)
            if verdict.problem is not None:
                self._report(f"training without {title}: {verdict.problem}")
                continue
            self._report(f"tested {title}: {verdict.speedup:.2f} times as fast as the plain operators")
            known[name] = verdict.speedup
            if _worth(name, verdict.speedup) > best_speedup:
                best, best_speedup = variant, _worth(name, verdict.speedup)
        if self._ranks.index == 0:
            self._remember(plan, known)
        if best is not plan:
            self._report(f"continuing with {best.describe()}")
        return best

    def _expected(self, plan: Plan, known: Mapping[str, float], may_round: bool) -> dict[str, float]:
        """What each variant that suits the run and the device is worth, as far as is known."""
        speedups = {_COMPILED: _COMPILED_SPEEDUP}
        weights = sum(len(m.values) * m.inputs for m in self._model.modules() if isinstance(m, FrozenMatrix))
        # DPO's margin is a small difference of large sums.
        is_allowed = self._job["inner"].get("eightBitProducts") and "dpo" not in self._job and may_round
        if is_allowed and plan.precision == "bfloat16" and weights >= _MIN_ROUNDED_WEIGHTS:
            with suppress(torch.OutOfMemoryError):
                rates = eight_bit.speedups(self._device)
                form = max(rates, key=lambda each: rates[each], default=None)
                if form is not None and rates[form] >= _MIN_PRODUCT_SPEEDUP:
                    speedups[form] = _COMPILED_SPEEDUP / (1 - _PRODUCT_SHARE * (1 - 1 / rates[form]))
        return {name: _worth(name, known.get(name, speedup)) for name, speedup in speedups.items()}

    def _pays(self, steps_left: float, best: float, expected: float, is_known: bool) -> bool:
        run_s = self._run_s(steps_left)
        cost_s = (_CACHED_S if is_known else _COLD_S) + self._run_s(_REHEARSAL_STEPS)
        return run_s * (1 / best - 1 / expected) > cost_s or (not is_known and run_s > _LONG_RUN * cost_s)

    def _compare(self, plan: Plan, variant: Plan, rehearse: Rehearse) -> _Verdict:
        try:
            right, plain_s = _timed(rehearse, plan)
            if not (math.isfinite(right.loss) and right.gradient.isfinite().all()):
                return _Verdict(0, "the step to compare it with was interrupted or overflowed")
            rehearse(variant)
            got, variant_s = _timed(rehearse, variant)
        except Exception as error:
            problem = f"it failed ({summary_of(error)})"
        else:
            problem = _mismatch(got, right, variant)  # type: ignore[assignment]
            if problem is None:
                return _Verdict(plain_s / variant_s)
        # A traceback may have held tensors.
        gc.collect()
        devices.release_cache(self._device)
        return _Verdict(0, problem)

    def _recall(self, plan: Plan) -> dict[str, float]:
        with suppress(OSError, ValueError, AttributeError, TypeError):
            return {name: float(each) for name, each in json.loads(self._file(plan).read_text()).items()}
        return {}

    def _remember(self, plan: Plan, speedups: Mapping[str, float]) -> None:
        """A damaged or missing record only costs another comparison."""
        with suppress(OSError):
            if speedups and not self._is_forced:
                self._file(plan).parent.mkdir(parents=True, exist_ok=True)
                self._file(plan).write_text(json.dumps(speedups))

    def _file(self, plan: Plan) -> Any:
        shapes = [(name, *each.shape) for name, each in self._model.named_parameters()]
        software = [VERSION, torch.__version__, devices.device_name(self._device)]
        key = json.dumps([software, shapes, self._job["batch"], self._job["context"], plan.describe()])
        return _toolchain.kernels_folder() / "speedups" / f"{hashlib.sha256(key.encode()).hexdigest()}.json"


def tunes_on(device: torch.device) -> bool:
    return device.type in ("cuda", "xpu")


def _worth(name: str, speedup: float) -> float:
    return speedup / (_MIN_SPEEDUP if name == _COMPILED else _MIN_ROUNDED_SPEEDUP)


def _timed(rehearse: Rehearse, plan: Plan) -> tuple[Outcome, float]:
    started_s = time.perf_counter()
    return rehearse(plan), time.perf_counter() - started_s


def _mismatch(got: Outcome, right: Outcome, variant: Plan) -> str | None:
    if not abs(got.loss - right.loss) <= _MAX_LOSS_ERROR * max(abs(right.loss), _MIN_LOSS):
        return f"its loss is {got.loss:.4f}, instead of {right.loss:.4f}"
    error = float((got.gradient - right.gradient).norm() / right.gradient.norm().clamp(min=1e-30))
    limit = _MAX_GRADIENT_ERROR if variant.products is None else _MAX_ROUNDED_GRADIENT_ERROR
    return None if error <= limit else f"its gradient has an error of {error:.0%}"
