"""Muon in the 16-bit types that a GPU uses for it, computed here on the CPU."""

from __future__ import annotations

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
from heliotrope.builtin.models.layers import ParameterKind  # noqa: E402
from heliotrope.builtin.optimizers import build_optimizers  # noqa: E402
from heliotrope.builtin.plan import Plan, muon_dtype  # noqa: E402
from tests.builtin.reference_runs import RUNS  # noqa: E402


def test_only_a_gpu_leaves_float32() -> None:
    cpu, cuda = torch.device("cpu"), torch.device("cuda")
    assert muon_dtype(Plan("bfloat16", 1, 0), cuda) == torch.bfloat16
    assert muon_dtype(Plan("tf32", 1, 0), cuda) == torch.float32
    assert muon_dtype(Plan("bfloat16", 1, 0), cpu) == torch.float32


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
@pytest.mark.parametrize("shape", [(48, 48), (48, 192), (192, 48)])
@pytest.mark.parametrize("steps", [3, 5])
def test_is_as_accurate_as_pytorchs_muon(dtype: torch.dtype, shape: tuple[int, int], steps: int) -> None:
    generator = torch.Generator().manual_seed(0)
    # Like a real gradient: small, and dominated by a few directions.
    left, right = (torch.randn(size, 48, generator=generator) for size in shape)
    gradient = 1e-4 * (left * torch.logspace(0, -4, 48)) @ right.T
    job = RUNS["llama, adamw, wsd"]["job"]
    inner = {**job["inner"], "optimizer": "muon", "newtonSchulzSteps": steps, "weightDecay": 0}

    def update(products: torch.dtype | None) -> torch.Tensor:
        weight = torch.nn.Parameter(torch.zeros(shape))
        weight.grad = gradient.clone()
        if products is None:
            optimizer = torch.optim.Muon([weight], weight_decay=0, ns_steps=steps)
        else:
            kinds = {"w": ParameterKind("matrix")}
            (optimizer,) = build_optimizers({"inner": inner}, {"w": weight}, kinds, products)
        optimizer.param_groups[0]["lr"] = 1.0
        optimizer.step()
        return weight.detach()

    exact = update(torch.float32)
    assert 0 < (update(dtype) - exact).norm() < 1.5 * (update(None) - exact).norm() < 0.5 * exact.norm()
