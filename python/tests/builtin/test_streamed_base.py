"""A base that stays on disk gives the gradient of one in memory, for verifiers and for islands."""

import threading

import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch

from heliotrope.builtin import learner as learner_module
from heliotrope.builtin import plan
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.models import frozen, weights
from heliotrope.builtin.models.streamed import StreamedMatrix, TensorFile
from heliotrope.errors import HelioError
from tests.builtin.tiny_bases import CPU, VOCABULARY, all_linear, batch_of, job_of, learner_of, tiny_model
from tests.soak import in_soak


@pytest.fixture(autouse=True)
def as_if_large(monkeypatch):
    monkeypatch.setattr(frozen, "_CPU_BLOCK_WEIGHTS", 2_500)
    monkeypatch.setattr(learner_module, "_MAX_VERIFIER_BASE_BYTES", 0)
    monkeypatch.setattr(plan, "_QUANTIZED_BASE_PARAMETERS", 0)


def pair(folder, model_type="llama", quantization="int8", job_keys=None, **options):
    """A learner with a resident base, and one with `options` and the same adapters."""
    model = tiny_model(model_type)
    job = job_of(model, lora=all_linear(model), quantization=quantization) | (job_keys or {})
    if model_type == "llama":
        # Heliotrope's own implementation.
        del job["model"]["tensors"]
    resident = learner_of(job, model, folder)
    base = folder / "base.safetensors"
    other = Learner(job, DataShape(VOCABULARY), seed=0, device=CPU, base=base, **options)
    for name, parameter in other.parameters.items():
        parameter.data.copy_(resident.parameters[name])
    return resident, other


def assert_same_step(learner, resident, batch=None):
    batch = batch or batch_of()
    assert learner.evaluate([batch]).loss_sum == pytest.approx(resident.evaluate([batch]).loss_sum, rel=1e-5)
    assert learner.step(batch).loss == pytest.approx(resident.step(batch).loss, rel=1e-5)
    got, expected = (
        torch.cat([p.grad.flatten() for p in each.parameters.values()]) for each in (learner, resident)
    )
    assert (got - expected).norm() < 1e-4 * expected.norm()


def matrices_of(learner):
    return [each for each in learner.model.modules() if isinstance(each, frozen.FrozenMatrix)]


def fail_while(learner, is_too_large):
    def check(*_):
        if is_too_large():
            raise torch.OutOfMemoryError

    next(m for name, m in learner.model.named_modules() if name.endswith(".2.mlp")).register_forward_hook(
        check
    )


@pytest.mark.parametrize(
    ("model_type", "quantization"),
    [
        *[("llama", "none"), ("llama", "int8"), ("qwen3_moe", "nf4")],
        *in_soak([("llama", "nf4"), ("qwen3_moe", "none"), ("qwen3_moe", "int8")]),
    ],
)
def test_a_verifier_streams_every_matrix(model_type, quantization, tmp_path):
    resident, streamed = pair(tmp_path, model_type, quantization, verifies=True)
    assert {type(each) for each in matrices_of(streamed)} == {StreamedMatrix}
    assert_same_step(streamed, resident)


@pytest.mark.parametrize(
    ("model_type", "quantization"),
    [("llama", "none"), ("llama", "int8"), ("llama", "nf4"), ("gpt_oss", "nf4")],
)
def test_an_island_without_memory_streams_its_layers(model_type, quantization, tmp_path, monkeypatch):
    resident, streamed = pair(tmp_path, model_type, quantization, memory_bytes=0)
    assert "4 layers streamed" in streamed.plan.describe()
    # The embedding and the head.
    assert sum(not isinstance(each, StreamedMatrix) for each in matrices_of(streamed)) == 2
    assert [file.name for file in tmp_path.iterdir()] == ["base.safetensors"]
    monkeypatch.setattr(weights, "_quantized", None)
    assert_same_step(streamed, resident)


def test_a_micro_batch_reads_each_layer_at_most_twice_and_ahead(tmp_path, monkeypatch):
    _, streamed = pair(tmp_path, memory_bytes=0)
    real, readers = TensorFile.read_into, []
    monkeypatch.setattr(TensorFile, "read_into", lambda *a: readers.append(threading.get_ident()) or real(*a))
    streamed.step(batch_of([([5] * 100, 9)]))
    # Layers 0, 1, 2, 3, 1 and 0, each with the values and scales of seven matrices.
    assert len(readers) == 6 * 14
    assert threading.get_ident() not in readers


def test_streams_without_room_on_the_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(weights, "_DISK_RESERVE_BYTES", 2**62)
    said = []
    resident, streamed = pair(tmp_path, memory_bytes=0, report=said.append)
    assert ["no room for the quantized layers" in each for each in said] == [True]
    assert_same_step(streamed, resident)


def test_a_truncated_base_is_an_error(tmp_path):
    _, streamed = pair(tmp_path, quantization="none", memory_bytes=0)
    (tmp_path / "base.safetensors").write_bytes(b"")
    with pytest.raises(HelioError, match="truncated"):
        streamed.step(batch_of())


@pytest.mark.parametrize("job_keys", [{}, {"dpo": {"beta": 0.1}}], ids=["records", "pairs"])
def test_streams_after_running_out_of_memory(job_keys, tmp_path):
    resident, learner = pair(tmp_path, job_keys=job_keys)
    fail_while(learner, lambda: not any(isinstance(each, StreamedMatrix) for each in matrices_of(learner)))
    assert_same_step(learner, resident, batch_of(pairs=2 if job_keys else None))
    assert learner.plan.streamed_layers == 3
    # DPO's reference model must not keep the resident matrices alive.
    held = {each for model in learner._models for each in model.modules()}
    assert {each for each in held if isinstance(each, frozen.FrozenMatrix)} == set(matrices_of(learner))


def test_quantizes_after_running_out_of_memory(tmp_path, monkeypatch):
    model = tiny_model("qwen3_moe")
    resident = learner_of(job_of(model, lora=all_linear(model), quantization="nf4"), model, tmp_path)
    # A GPU's choice of formats.
    for module in (plan, learner_module):
        monkeypatch.setattr(module, "formats_of", lambda *_, **__: [None, 8, 4])
    learner = learner_of(job_of(model, lora=all_linear(model)), model, tmp_path)
    assert learner.plan.bits is None
    fail_while(learner, lambda: all(each.values.dtype != torch.uint8 for each in matrices_of(learner)))
    assert_same_step(learner, resident)
    assert (learner.plan.bits, learner.plan.streamed_layers) == (4, 0)
