"""Chunked attention and sorted routing against the unchanged model of `transformers`."""

import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch

from heliotrope.builtin.models import attention, routing
from tests.builtin.tiny_bases import VOCABULARY, tiny_model

TOKENS = torch.randint(3, VOCABULARY, (2, 40), generator=torch.Generator().manual_seed(0))


def step_of(model):
    """The gradient, and the sizes of the tensors that the forward pass saves."""
    sizes = []
    with torch.autograd.graph.saved_tensors_hooks(lambda x: sizes.append(x.shape) or x, lambda x: x):
        loss = model(input_ids=TOKENS, labels=TOKENS, use_cache=False).loss
    gradients = torch.autograd.grad(loss, list(model.parameters()), materialize_grads=True)
    return torch.cat([each.flatten() for each in gradients]), sizes


@pytest.mark.parametrize("model_type", ["gpt_oss", "gemma2"])
def test_attention_in_chunks_saves_no_scores(model_type, monkeypatch):
    monkeypatch.setattr(attention, "_CPU_CHUNK_SCORES", 2 * 4 * 40 * 7)
    model = tiny_model(model_type)
    model.set_attn_implementation("eager")
    expected, sizes = step_of(model)
    assert any(size[-2:] == (40, 40) for size in sizes)
    attention.bound_attention(model)
    got, sizes = step_of(model)
    assert not any(size[-2:] == (40, 40) for size in sizes)
    assert (got - expected).norm() < 1e-5 * expected.norm()


@pytest.mark.parametrize("model_type", ["gpt_oss", "qwen3_moe", "gemma4_text"])
def test_sorted_routing_gives_the_gradient_of_the_eager_loop(model_type):
    model = tiny_model(model_type)
    model.set_experts_implementation("eager")
    expected, _ = step_of(model)
    routing.sort_routed_tokens(model)
    assert "forward" in vars(next(m for name, m in model.named_modules() if name.endswith(".experts")))
    assert (step_of(model)[0] - expected).norm() < 1e-5 * expected.norm()
