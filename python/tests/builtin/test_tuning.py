"""Compiled blocks, 8-bit products, and the island's choice of them. The reference is the uncompiled step."""

import itertools
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import numpy as np
import torch
from torch._dynamo.testing import CompileCounterWithBackend

from heliotrope import _toolchain
from heliotrope.builtin import tuning
from heliotrope.builtin.kernels import eight_bit
from heliotrope.builtin.models import compiled
from heliotrope.builtin.models.frozen import FrozenMatrix
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.plan import Plan
from heliotrope.builtin.ranks import Ranks
from tests.builtin.shallow_bases import shallow_model
from tests.builtin.test_packed import builtin_job
from tests.builtin.test_router_loss import gradient_of
from tests.builtin.tiny_bases import BRANCHES, CPU, VOCABULARY, all_linear, batch_of, job_of, learner_of
from tests.soak import IS_SOAK, in_soak


@pytest.fixture
def graphs(monkeypatch):
    """Counts compilations. Only the soak also generates code, which takes most of the time."""
    counter = CompileCounterWithBackend("inductor" if IS_SOAK else "aot_eager")
    torch._dynamo.reset()
    compiled._compiled.cache_clear()
    monkeypatch.setattr(torch, "compile", partial(torch.compile, backend=counter))
    yield counter
    compiled._compiled.cache_clear()


def gradient_with(learner, batch, **changes):
    learner._state.zero_gradients()
    loss = learner._passes.accumulate(batch, replace(learner.plan, **changes), learner._masks, 0, 1.0)
    return float(loss), gradient_of(learner)


def random_batch(seed, pairs=None):
    random = np.random.default_rng(seed)
    lengths = random.integers(8, 100, 4 if pairs else random.integers(1, 5))
    return batch_of([(random.integers(3, VOCABULARY, n), n // 3) for n in lengths], pairs)


VARIANTS = {
    "nf4": lambda model: builtin_job(model, lora=all_linear(model), quantization="nf4"),
    "transformers": lambda model: job_of(model, lora=all_linear(model)),
    "all weights": builtin_job,
    "int8": lambda model: builtin_job(model, lora=all_linear(model), quantization="int8"),
    "dpo": lambda model: builtin_job(model, lora=all_linear(model)) | {"dpo": {"beta": 0.1}},
}


@pytest.mark.parametrize("variant", ["nf4", "transformers", *in_soak(["all weights", "int8", "dpo"])])
def test_one_compilation_serves_all_layers_and_lengths(variant, graphs, tmp_path):
    model = shallow_model("qwen3")
    learner = learner_of(VARIANTS[variant](model), model, tmp_path)
    for seed in range(6):
        batch, layers = random_batch(seed, 2 if variant == "dpo" else None), seed % 2
        (loss, expected), (got, gradient) = (
            gradient_with(learner, batch, compiled=each, checkpointed_layers=layers, spare_bytes=0)
            for each in (False, True)
        )
        assert got == pytest.approx(loss, rel=1e-5)
        assert (gradient - expected).norm() < 1e-4 * expected.norm()
    # A block, and the loss.
    assert graphs.frame_count == 2


@pytest.mark.parametrize("quantization", ["none", *in_soak(["nf4"])])
def test_int8_products_give_nearly_the_gradient_and_save_no_matrix(quantization, graphs, tmp_path):
    model, saved = shallow_model("qwen3"), []
    learner = learner_of(
        builtin_job(model, lora=all_linear(model), quantization=quantization), model, tmp_path
    )
    loss, expected = gradient_with(learner, batch_of(BRANCHES))
    hooks = torch.autograd.graph.saved_tensors_hooks(lambda x: saved.append(x.dtype) or x, lambda x: x)
    learner._passes.offloading.saving = lambda: hooks
    options = {"compiled": True, "products": "int8", "offloaded": True, "spare_bytes": 0}
    got, gradient = gradient_with(learner, batch_of(BRANCHES), **options)
    assert got == pytest.approx(loss, rel=2e-3)
    assert 1e-3 < (gradient - expected).norm() / expected.norm() < 0.06
    assert torch.float32 in saved
    assert torch.int8 not in saved


@pytest.mark.parametrize(
    ("product", "error"), [(eight_bit.int8_product, 0.01), (eight_bit.fp8_product, 0.05)]
)
def test_an_outlier_channel_leaves_the_others_their_precision(product, error):
    torch.manual_seed(0)
    x, matrix = torch.randn(32, 128), torch.randn(64, 128)
    x[:, 5] *= 60
    assert (product(x, matrix, False) - x @ matrix.T).norm() < error * (x @ matrix.T).norm()


class Device:
    """A tuner on a device whose steps take 1 s, and whose variants have given speedups and errors."""

    def __init__(self, speedups, errors=None, allows_rounding=True, wanted=None):
        self.said, self.tried, self._now_s = [], [], 0.0
        self._speedups, self._errors = {"plain": 1, **speedups}, errors or {}
        model = LanguageModel()
        model.matrix = FrozenMatrix(torch.empty(2**15, 2**15, device="meta"))
        job = {"inner": {"eightBitProducts": True} if allows_rounding else {}, "batch": 8, "context": 512}
        with patch.object(tuning, "tunes_on", lambda _: True):
            self._tuner = tuning.Tuner(job, model, CPU, Ranks(None), self.said.append, wanted=wanted)

    def _rehearse(self, plan):
        name = plan.products or ("compiled" if plan.compiled else "plain")
        self.tried += [] if name in ("plain", *self.tried) else [name]
        self._now_s += 1 / self._speedups[name]
        loss_error, gradient_error = self._errors.get(name, (0, 0))
        return tuning.Outcome(2 * (1 + loss_error), torch.tensor([1.0, gradient_error]))

    def plans(self, steps_left, may_round=True):
        """Of the first steps."""
        plan = Plan("bfloat16", 8, 0)
        rates = {"int8": 3.0} if "int8" in self._speedups else {}
        with (
            patch.object(tuning, "time", SimpleNamespace(perf_counter=lambda: self._now_s)),
            patch.object(eight_bit, "speedups", lambda _: rates),
        ):
            for step_s in itertools.chain([30], [1] * 6):
                plan = self._tuner.tuned(plan, steps_left, self._rehearse, may_round=may_round)
                self._tuner.count_step(step_s)
                yield plan

    def choice(self, steps_left, **options):
        plan = list(self.plans(steps_left, **options))[-1]
        return plan.products or ("compiled" if plan.compiled else "plain")


@pytest.fixture(autouse=True)
def state_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("HELIOTROPE_HOME", str(tmp_path))


def test_the_first_steps_never_wait_for_the_compiler():
    assert [plan.compiled for plan in Device({"compiled": 1.4}).plans(10_000)] == [False] * 4 + [True] * 3


def test_a_short_run_compiles_only_once_the_result_is_cached():
    cold, long, cached = (Device({"compiled": 1.4}) for _ in range(3))
    assert (cold.choice(100), cold.tried, cold.said) == ("plain", [], [])
    assert (long.choice(1000), cached.choice(100)) == ("compiled", "compiled")


def test_a_variant_that_gained_nothing_is_not_compiled_again():
    first, second = (Device({"compiled": 0.9}) for _ in range(2))
    assert (first.choice(10_000), first.tried) == ("plain", ["compiled"])
    assert (second.choice(10_000), second.tried) == ("plain", [])


@pytest.mark.parametrize(("int8", "choice"), [(2.0, "int8"), (1.45, "compiled")])
def test_a_long_run_rounds_only_for_a_clear_gain(int8, choice):
    device = Device({"compiled": 1.4, "int8": int8})
    assert (device.choice(10_000), device.tried) == (choice, ["int8", "compiled"])


@pytest.mark.parametrize(
    ("errors", "reason"),
    [((0.006, 0), "its loss is 2.0120, instead of 2.0000"), ((0, 0.5), "its gradient has an error of 50%")],
)
def test_inaccurate_products_are_not_used(errors, reason):
    device = Device({"compiled": 1.4, "int8": 2}, {"int8": errors})
    assert device.choice(10_000) == "compiled"
    assert f"training without int8 products: {reason}" in device.said


@pytest.mark.parametrize(("allows_rounding", "may_round"), [(False, True), (True, False)])
def test_default_runs_and_verified_steps_keep_16_bits(allows_rounding, may_round):
    device = Device({"compiled": 1.4, "int8": 2}, allows_rounding=allows_rounding)
    assert (device.choice(10_000, may_round=may_round), device.tried) == ("compiled", ["compiled"])


def test_a_compiler_that_fails_leaves_the_plain_operators():
    device = Device({}, wanted=True)
    assert device.choice(10) == "plain"
    assert device.said[-1].startswith("training without torch.compile: it failed")


def test_a_gpu_says_what_compilation_lacks(monkeypatch):
    monkeypatch.setattr(_toolchain, "missing_for_triton", lambda: "a C compiler (gcc)")
    monkeypatch.setattr(tuning.devices, "has_gpu_compiler", lambda _: True)
    device = Device({"compiled": 1.4})
    device._tuner._device = torch.device("xpu")
    assert (device.choice(10_000), device.tried) == ("plain", [])
    assert device.said == ["training without torch.compile, because Triton needs a C compiler (gcc)"]


def test_a_rehearsal_changes_no_step(graphs, tmp_path):
    model = shallow_model("qwen3")
    job = builtin_job(model, lora=all_linear(model))
    plain, forced = (learner_of(job, model, tmp_path, compile=each) for each in (None, True))
    for _ in range(2):
        assert forced.step(batch_of()).loss == pytest.approx(plain.step(batch_of()).loss, rel=1e-5)
    assert (plain.plan.compiled, forced.plan.compiled) == (False, True)
