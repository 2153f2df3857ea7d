"""The memory of attention on a device without a fused kernel. The reference is what autograd saves."""

from __future__ import annotations

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
from torch.nn.attention import SDPBackend, sdpa_kernel  # noqa: E402

from heliotrope.builtin import devices  # noqa: E402
from heliotrope.builtin.memory_estimate import activations_of  # noqa: E402
from heliotrope.builtin.models.families import build_model  # noqa: E402
from heliotrope.builtin.plan import Plan  # noqa: E402
from tests.builtin.reference_runs import RUNS  # noqa: E402


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
def test_counts_the_scores_of_unfused_attention(architecture: str) -> None:
    settings = {"architecture": architecture, "width": 32, "layers": 4, "heads": 4}
    job = {**RUNS["llama, adamw, wsd"]["job"], "model": settings, "context": 512}
    model = build_model(job, 16, [], 0)
    saved: dict[int, int] = {}

    def note(tensor: torch.Tensor) -> torch.Tensor:
        saved[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage().nbytes()
        return tensor

    with sdpa_kernel(SDPBackend.MATH), torch.autograd.graph.saved_tensors_hooks(note, lambda tensor: tensor):
        model(torch.zeros((1, 512), dtype=torch.long))
    fused, unfused = (
        activations_of(model, job, (), fused_attention=each).bytes_of(Plan("float32", 1, 0))
        for each in (True, False)
    )
    assert fused < sum(saved.values()) < unfused < 2 * sum(saved.values())


def test_asks_pytorch_whether_a_radeon_has_fused_attention(monkeypatch: pytest.MonkeyPatch) -> None:
    assert devices.has_fused_attention(torch.device("cpu"))
    # PyTorch's real answer for tensors that are not on a supported GPU.
    answer = devices._can_fuse_attention(torch.device("cpu"))
    monkeypatch.setattr(torch.version, "hip", "7.0")
    monkeypatch.setattr(devices, "_can_fuse_attention", lambda _: answer)
    assert not devices.has_fused_attention(torch.device("cuda"))
