"""The real flash-linear-attention in Triton's CPU interpreter, which has no bfloat16.

`test/real/kernels.test.ts` installs them and runs this file, in a process of its own.
"""

import os
from unittest.mock import patch

os.environ["TRITON_INTERPRET"] = "1"

import numpy as np
import pytest
import torch
import triton.language as tl
from triton.runtime import autotuner, interpreter

from heliotrope.builtin.kernel_choice import trials_of
from heliotrope.builtin.kernels.delta_rule import delta_rule_trial
from heliotrope.builtin.kernels.kernel import self_test
from heliotrope.builtin.models.libraries import load_library

load_library("transformers", "this test")
from tests.builtin import tiny_bases  # noqa: E402
from tests.builtin.kernel_runs import Pair  # noqa: E402
from tests.builtin.tiny_bases import CPU, RECORDS, batch_of  # noqa: E402


@pytest.fixture(autouse=True)
def as_on_a_gpu(monkeypatch):
    # Timing the configurations needs a driver.
    monkeypatch.setattr(autotuner.Autotuner, "_bench", lambda *_, **__: [0, 0, 0])
    convert = interpreter._implicit_cvt

    def with_floats(value):
        """The compiler passes a float as a tensor, and the interpreter does not."""
        if not isinstance(value, float):
            return convert(value)
        return tl.tensor(interpreter.TensorHandle(np.array([value], np.float32), tl.float32), tl.float32)

    monkeypatch.setattr(interpreter, "_implicit_cvt", with_floats)
    load = interpreter.InterpreterBuilder.create_masked_load

    def with_integer_masks(builder, pointers, mask, *others):
        return load(builder, pointers, interpreter.TensorHandle(mask.data.astype(bool), tl.int1), *others)

    monkeypatch.setattr(interpreter.InterpreterBuilder, "create_masked_load", with_integer_masks)
    call = interpreter.GridExecutor.__call__

    def with_tensor_loops(executor, *args, **kwargs):
        """The compiler makes the variable of a loop a tensor too."""
        with patch.dict(executor.fn.__globals__, range=lambda *bounds: map(convert, range(*bounds))):
            return call(executor, *args, **kwargs)

    monkeypatch.setattr(interpreter.GridExecutor, "__call__", with_tensor_loops)
    sizes = {"linear_key_head_dim": 16, "linear_value_head_dim": 32, "linear_num_key_heads": 1}
    monkeypatch.setattr(tiny_bases, "SETTINGS", tiny_bases.SETTINGS | sizes | {"linear_num_value_heads": 2})


def saved_bytes(trial):
    """What the trial keeps for the backward pass, in 16 bits."""
    storages = {}

    def pack(x):
        storages[x.untyped_storage().data_ptr()] = x.untyped_storage()
        return x

    with torch.autograd.graph.saved_tensors_hooks(pack, lambda x: x), torch.autocast("cpu", torch.float16):
        trial.compute(*(each.half().requires_grad_() for each in trial.example()))
    return sum(each.nbytes() for each in storages.values())


def test_passes_its_self_test_gives_the_same_gradient_and_saves_less(tmp_path):
    pair = Pair(tmp_path, "qwen3_5_text", "float16")
    assert pair.said == ["training with flash-linear-attention"]
    calls = pair.count_calls()
    assert pair.gradient_error(batch_of(RECORDS[1:2])) < 0.01
    assert calls
    [trial] = trials_of(pair.fused.model)
    with pair.fused._kernels.active():
        fused_bytes = saved_bytes(trial)
    assert fused_bytes < saved_bytes(trial)


def test_kimi_delta_attention_passes_its_self_test():
    source = load_library("transformers.models.kimi_linear.modeling_kimi_linear", "this test")
    config = source.KimiLinearConfig(hidden_size=32, linear_num_heads=1, linear_head_dim=32)
    trial = delta_rule_trial(source.KimiLinearDeltaAttention(config, 0))
    self_test(trial, trial.kernel.load(), CPU, torch.float16)
