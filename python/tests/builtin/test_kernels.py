"""The choice of kernels, and those of PyTorch. `tests/kernels` runs the ones that need a package."""

import sys
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch
import torch.nn.functional as F  # noqa: N812
from torch.nn.attention import flex_attention as library

from heliotrope import _interruption
from heliotrope.builtin import kernel_choice
from heliotrope.builtin.kernels import delta_rule, flex_attention, kernel
from heliotrope.builtin.kernels.flex_attention import FLEX_ATTENTION
from heliotrope.builtin.kernels.grouped_mm import GROUPED_MM
from heliotrope.builtin.kernels.varlen_attention import VARLEN_ATTENTION
from heliotrope.builtin.models import frozen
from heliotrope.builtin.models.experts import FrozenExperts
from heliotrope.builtin.models.nf4 import Nf4Matrix
from tests.builtin import kernel_runs
from tests.builtin.kernel_runs import Pair
from tests.builtin.shallow_bases import shallow_model
from tests.builtin.tiny_bases import BRANCHES, CPU, batch_of


@pytest.fixture(autouse=True)
def shallow_models(monkeypatch):
    monkeypatch.setattr(kernel_runs, "tiny_model", shallow_model)


def right(q, k, v, query_offsets, key_offsets, longest, scale, window):
    """`flash_attn_varlen_func` as its README defines it: causal masks are aligned to the last key."""
    rows, positions = [], []
    for offsets in (query_offsets.long(), key_offsets.long()):
        assert offsets.diff().max() <= longest
        rows.append(torch.repeat_interleave(offsets.diff()))
        positions.append(torch.arange(offsets[-1]) - offsets[1:][rows[-1]])
    distances = positions[0][:, None] - positions[1]
    sees = (rows[0][:, None] == rows[1]) & (distances >= 0) & (distances < (window or longest))
    heads = (each.transpose(0, 1)[None] for each in (q, k, v))
    return F.scaled_dot_product_attention(*heads, sees, scale=scale, enable_gqa=True)[0].transpose(0, 1)


def offer(monkeypatch, function):
    monkeypatch.setattr(VARLEN_ATTENTION, "load", lambda: function)


def test_a_kernel_that_passes_trains_and_validates(tmp_path, monkeypatch):
    offer(monkeypatch, right)
    pair = Pair(tmp_path, "llama")
    assert pair.said == ["training with variable-length FlashAttention"]
    calls = pair.count_calls()
    losses = [each.evaluate([batch_of()]).loss_sum for each in (pair.fused, pair.plain)]
    assert losses[0] == pytest.approx(losses[1], rel=1e-3)
    assert len(calls) == pair.fused.model.layer_count
    assert pair.gradient_error(batch_of(BRANCHES)) < 0.02
    assert len(calls) == 2 * pair.fused.model.layer_count


@pytest.mark.parametrize("options", [{"exact": True}, {"verifies": True}, {"precision": "float32"}])
def test_exact_steps_verifiers_and_float32_use_no_kernel(options, tmp_path, monkeypatch):
    offer(monkeypatch, right)
    assert Pair(tmp_path, "llama", **options).said == []


@pytest.mark.parametrize(
    ("function", "reason"),
    [
        (lambda *given: 1.03 * right(*given), "its result has an error of 3."),
        (lambda *given: right(*given) * torch.nan, "its result has an error of nan"),
        (lambda *given: right(*given[:-1], None), "its result has an error of"),
        (lambda q, k, *others: right(q, k.detach() + 0 * k, *others), "its gradient has an error of"),
        (lambda q, k, *_: q @ k, "its self-test failed ("),
    ],
)
def test_a_wrong_kernel_is_reported_and_not_used(function, reason, tmp_path, monkeypatch):
    offer(monkeypatch, function)
    pair = Pair(tmp_path, "llama")
    [said] = pair.said
    assert said.startswith(f"training without variable-length FlashAttention: {reason}")
    assert pair.gradient_error() == 0


def test_a_missing_package_is_reported(tmp_path, monkeypatch):
    class Missing:
        def find_spec(self, name, *_):
            if name == "fla":
                raise ModuleNotFoundError(name=name)

    monkeypatch.setattr(sys, "meta_path", [Missing(), *sys.meta_path])
    pair = Pair(tmp_path, "qwen3_5_text")
    [said] = pair.said
    assert ": fla is not installed (run `pip install --no-deps einops fla-core" in said
    assert pair.gradient_error() == 0


def test_a_missing_compiler_is_reported(monkeypatch):
    monkeypatch.setattr(kernel_choice.devices, "has_gpu_compiler", lambda _: True)
    monkeypatch.setenv("CC", "no-such-compiler")
    assert sys.platform != "linux" or "a C compiler" in kernel_choice.missing_triton(CPU)


def test_a_step_in_which_a_kernel_fails_is_repeated_without_it(tmp_path, monkeypatch):
    def fails_for_few_tokens(q, *others):
        if len(q) < 200:
            raise RuntimeError("out of resource: shared memory")
        return right(q, *others)

    offer(monkeypatch, fails_for_few_tokens)
    pair = Pair(tmp_path, "llama")
    assert pair.gradient_error() == 0
    assert pair.said[1:] == [
        "a step failed (out of resource: shared memory); continuing without variable-length FlashAttention"
    ]


def test_a_kernel_that_ended_the_process_is_left_out_at_the_next_start(tmp_path, monkeypatch):
    offer(monkeypatch, lambda *_: sys.exit())
    with pytest.raises(SystemExit):
        Pair(tmp_path, "llama")
    offer(monkeypatch, right)
    [said] = Pair(tmp_path, "llama").said
    assert "its last self-test did not finish" in said
    monkeypatch.setattr(kernel_choice, "_CRASH_MEMORY_S", 0)
    assert Pair(tmp_path, "llama").said == ["training with variable-length FlashAttention"]


def test_a_stop_during_a_self_test_does_not_count_as_a_crash(tmp_path, monkeypatch):
    def stopped(*_):
        # What `Channel` does when Node closes the connection.
        for clean_up in _interruption.before_exit:
            clean_up()
        sys.exit()

    offer(monkeypatch, stopped)
    with pytest.raises(SystemExit):
        Pair(tmp_path, "llama")
    offer(monkeypatch, right)
    assert Pair(tmp_path, "llama").said == ["training with variable-length FlashAttention"]


@pytest.mark.parametrize(
    ("call_s", "said"),
    [
        (
            1,
            "training without variable-length FlashAttention: it takes 1.50 times as long as the plain "
            "operators here",
        ),
        (-1, "training with variable-length FlashAttention"),
    ],
)
def test_a_kernel_is_kept_only_if_it_is_faster(call_s, said, tmp_path, monkeypatch):
    # A timing of one pass takes 4 s, and each of its two calls adds `call_s`. One of them also compiles.
    ticks, tokens = count(step=4), []
    monkeypatch.setattr(kernel, "_PASSES_PER_TIMING", 1)
    monkeypatch.setattr(kernel, "_TIMINGS", 2)
    monkeypatch.setattr(
        kernel, "perf_counter", lambda: next(ticks) + call_s * len(tokens) + 600 * (len(tokens) > 2)
    )

    def counted(q, k, v, *others):
        tokens.append(len(q))
        return right(q, k, v, *others) if len(q) < 2048 else q + (k + v).sum()

    offer(monkeypatch, counted)
    pair = Pair(tmp_path, "llama", timed=True)
    assert pair.said == [said]
    assert tokens[-1] == 2048


@pytest.mark.parametrize("model_type", ["gpt_oss", "qwen3_5_text"])
def test_every_trial_runs_at_its_timed_length(model_type, tmp_path, monkeypatch):
    for module in (flex_attention, delta_rule):
        monkeypatch.setattr(module, "TIMED_TOKENS", 128)
    trials, real = [], kernel_choice.trials_of
    monkeypatch.setattr(kernel_choice, "trials_of", lambda model: trials.extend(real(model)) or [])
    Pair(tmp_path, model_type)
    assert len(trials) == (2 if model_type == "gpt_oss" else 1)
    for trial in trials:
        leaves = [each.bfloat16().requires_grad_() for each in trial.timed_example()]
        assert leaves[0].shape != trial.example()[0].shape
        with torch.autocast("cpu", torch.bfloat16):
            result = trial.compute(*leaves)
        assert all(each.isfinite().all() for each in torch.autograd.grad(result.sum(), leaves))


def test_tuning_compiles_one_configuration_per_tile_size():
    configs = [
        SimpleNamespace(kwargs={"BK": tile}, num_warps=warps, num_stages=stages)
        for tile in (32, 64)
        for warps in (2, 4, 8)
        for stages in (4, 3, 2)
    ]
    # The library's own rule comes first.
    kept = delta_rule._one_per_tile_size(lambda _: configs[:12], {})
    assert [(each.kwargs["BK"], each.num_warps, each.num_stages) for each in kept] == [(32, 4, 2), (64, 2, 2)]


EXPERT_LORA = {"experts": {"targets": ["gate_up_proj", "down_proj"], "rank": 2}}


@pytest.mark.parametrize(("quantization", "lora"), [("nf4", None), ("none", EXPERT_LORA)])
def test_grouped_mm_gives_the_gradient_of_the_loop(quantization, lora, tmp_path):
    pair = Pair(tmp_path, "qwen3_moe", lora=lora, quantization=quantization)
    assert pair.said == [f"training with {GROUPED_MM.title}"]
    calls = pair.count_calls()
    assert pair.gradient_error() < 0.01
    assert calls


@pytest.mark.parametrize("model_type", ["qwen3_moe", "gpt_oss"])
def test_experts_are_dequantized_in_groups_with_the_same_gradient(model_type, tmp_path, monkeypatch):
    pair = Pair(tmp_path, model_type, "float32", EXPERT_LORA, "nf4")
    lookups, real = [], Nf4Matrix.lookup
    monkeypatch.setattr(Nf4Matrix, "lookup", lambda *args: lookups.append(1) or real(*args))
    pair.fused.step(batch_of())
    grouped = len(lookups)
    # Room for one expert.
    weights = max(
        each.inputs * len(each.values) for each in pair.plain.model.modules() if type(each) is Nf4Matrix
    )
    with patch.object(frozen, "_CPU_BLOCK_WEIGHTS", weights):
        pair.plain.step(batch_of())
    assert len(lookups) - grouped > 1.3 * grouped
    torch.testing.assert_close(pair.fused._gradients, pair.plain._gradients, rtol=1e-3, atol=1e-5)


@pytest.mark.filterwarnings("ignore:flex_attention called without torch.compile")
def test_flex_attention_gives_the_gradient_of_gpt_oss(tmp_path, monkeypatch):
    # A CPU has no compiled backward pass, so this runs PyTorch's reference implementation of the operator.
    monkeypatch.setattr(library, "_validate_device", lambda *_: None)
    monkeypatch.setattr(FLEX_ATTENTION, "load", lambda: flex_attention._attend)
    monkeypatch.setattr(GROUPED_MM, "load", lambda: None)
    monkeypatch.setattr(flex_attention, "MIN_TOKENS", 64)
    # Float16 rounds less than bfloat16, so that few tokens change their experts.
    pair = Pair(tmp_path, "gpt_oss", "float16")
    assert pair.said[-1] == "training with FlexAttention"
    calls = pair.count_calls()
    assert pair.gradient_error() < 0.01
    assert calls


@pytest.mark.parametrize(("length", "window"), [(416, 9), (640, 128), (640, 129), (640, 130), (1000, 1000)])
def test_the_block_mask_is_that_of_pytorch(length, window):
    ours = flex_attention.block_mask(length, window, CPU)
    expected = library.create_block_mask(
        lambda _b, _h, q, k: (k <= q) & (k > q - window), 1, 1, length, length, CPU
    )
    assert torch.equal(ours.to_dense(), expected.to_dense())


@pytest.mark.parametrize("transposed", [False, True])
def test_groups_experts_that_are_stored_transposed(transposed):
    """As gpt-oss's published experts are. The second expert gets no rows."""
    matrices = [
        frozen.TransposedMatrix(frozen.FrozenMatrix(*frozen.quantize(torch.randn(6, 4)))) for _ in range(3)
    ]
    x = torch.randn(5, 4 if transposed else 6, requires_grad=True)
    weights = [each.lookup(slice(None)) if transposed else each.lookup(slice(None)).T for each in matrices]
    expected = torch.cat([x[:2] @ weights[0], x[2:] @ weights[2]])
    got = FrozenExperts(matrices).products(x, [2, 0, 3], transposed=transposed)
    torch.testing.assert_close(got, expected)
    torch.testing.assert_close(*(torch.autograd.grad(y.square().sum(), x)[0] for y in (got, expected)))
