"""Unsupported models and optimizers get a clear error before anything is sent."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch
from torch import nn

import heliotrope
from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.parameters import require_manifest, trained_parameters
from tests.forks import FORKED_PYTHON
from tests.hosts import ROOT

NOWHERE = "http://127.0.0.1:9/join/run#invitation=eyJydW4iOiJydW4ifQ.AA"


def model() -> nn.Sequential:
    return nn.Sequential(nn.Linear(4, 4), nn.Linear(4, 2))


def refused(trained: nn.Module, *optimizers: torch.optim.Optimizer) -> HelioError:
    with pytest.raises(HelioError) as raised:
        heliotrope.join(NOWHERE, trained, optimizers)
    return raised.value


def test_without_an_invitation_nothing_happens(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HELIOTROPE_INVITATION", raising=False)
    trained = model().bfloat16()
    with heliotrope.join(None, trained, torch.optim.SGD(trained.parameters())) as island:
        island.tokens(5)
        island.loss(torch.ones(()))
        assert island.may_train()
        assert not island.should_stop
        assert island.state_dict() == {}


def test_half_precision_parameters() -> None:
    trained = model().bfloat16()
    error = refused(trained, torch.optim.SGD(trained.parameters()))
    assert str(error).startswith("0.weight is stored in bfloat16")
    assert "torch.autocast" in error.remedy


def test_an_optimizer_of_another_model() -> None:
    assert "None of the given optimizers trains 0.weight, 0.bias, 1.weight and 1 more" in str(
        refused(model(), torch.optim.SGD(model().parameters()))
    )


def test_a_model_without_trainable_parameters() -> None:
    trained = model()
    optimizer = torch.optim.SGD(trained.parameters())
    assert "no trainable parameters" in str(refused(trained.requires_grad_(False), optimizer))


def test_an_invalid_invitation() -> None:
    trained = model()
    with (
        pytest.raises(HelioError, match="invitation"),
        heliotrope.join("attic", trained, torch.optim.SGD(trained.parameters())),
    ):
        pass


@pytest.mark.parametrize(
    ("tensors", "said"),
    [
        (
            {"0.weight": (4, 4), "0.bias": (4,)},
            "1.weight is missing in the run, and is 2 × 4 in the model here",
        ),
        (
            {"0.weight": (4, 4), "0.bias": (4,), "1.weight": (3, 4), "1.bias": (2,)},
            "1.weight is 3 × 4 in the run, and is 2 × 4 in the model here",
        ),
        (
            {"0.weight": (4, 4), "0.bias": (4,), "1.weight": (2, 4), "1.bias": (2,), "head": ()},
            "head is a single number in the run, and is missing in the model here",
        ),
    ],
)
def test_a_model_that_differs_from_the_runs(tensors: dict[str, tuple[int, ...]], said: str) -> None:
    trained = model()
    named = trained_parameters(trained, [torch.optim.SGD(trained.parameters())])
    fragment = Fragment(0, tuple(Tensor(name, shape, "other", 0, 0) for name, shape in tensors.items()))
    with pytest.raises(HelioError, match=said):
        require_manifest(named, [fragment])


def test_names_exclude_wrapper_prefixes() -> None:
    compiled = torch.compile(model(), backend="eager")
    assert list(trained_parameters(compiled, [torch.optim.SGD(compiled.parameters())])) == [
        "0.weight",
        "0.bias",
        "1.weight",
        "1.bias",
    ]


def test_a_script_exits_with_a_one_line_error(tmp_path: Path) -> None:
    script = tmp_path / "train.py"
    script.write_text(
        "import heliotrope, torch\n"
        "model = torch.nn.Linear(2, 2).half()\n"
        f"heliotrope.join({NOWHERE!r}, model, torch.optim.SGD(model.parameters()))\n"
    )
    ended = subprocess.run(
        [FORKED_PYTHON, script], capture_output=True, text=True, env={"PYTHONPATH": str(ROOT / "python/src")}
    )
    assert ended.returncode == 1
    assert ended.stderr.startswith("error HELIO-2003: weight is stored in float16")
    assert ended.stderr.count("\n") == 1
