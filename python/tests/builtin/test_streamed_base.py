"""A verifier that leaves the base on disk computes the gradient of one that holds it in memory."""

import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch

from heliotrope.builtin import learner as learner_module
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.models import frozen
from heliotrope.builtin.models.streamed import StreamedMatrix
from tests.builtin.tiny_bases import CPU, VOCABULARY, all_linear, batch_of, job_of, learner_of, tiny_model


@pytest.mark.parametrize("quantization", ["none", "int8", "nf4"])
@pytest.mark.parametrize("model_type", ["llama", "qwen3_moe"])
def test_same_gradient(model_type, quantization, tmp_path, monkeypatch):
    monkeypatch.setattr(frozen, "_CPU_BLOCK_WEIGHTS", 2_500)
    monkeypatch.setattr(learner_module, "_MAX_VERIFIER_BASE_BYTES", 0)
    model = tiny_model(model_type)
    job = job_of(model, lora=all_linear(model), quantization=quantization)
    resident = learner_of(job, model, tmp_path)
    base = tmp_path / "base.safetensors"
    streamed = Learner(job, DataShape(VOCABULARY), seed=0, device=CPU, base=base, verifies=True)
    for name, parameter in streamed.parameters.items():
        parameter.data.copy_(resident.parameters[name])

    matrices = [each for each in streamed.model.modules() if isinstance(each, frozen.FrozenMatrix)]
    assert {type(each) for each in matrices} == {StreamedMatrix}
    assert streamed.step(batch_of()).loss == pytest.approx(resident.step(batch_of()).loss, rel=1e-5)
    got, expected = (
        torch.cat([p.grad.flatten() for p in each.parameters.values()]) for each in (streamed, resident)
    )
    assert (got - expected).norm() < 1e-4 * expected.norm()
