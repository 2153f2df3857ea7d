"""The `Trainer` calls of a user's loop, without a run."""

from __future__ import annotations

from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import numpy as np
import torch
from torch import nn

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.parameters import trained_parameters
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.tokens import TokenCounter
from heliotrope.torch.user_loop import Measure, UserLoop


class Scaled(nn.Module):
    """A model with a scalar parameter and a frozen submodule."""

    def __init__(self) -> None:
        super().__init__()
        self.first = nn.Linear(2, 2, bias=False)
        self.frozen = nn.Dropout()
        self.scale = nn.Parameter(torch.tensor(3.0))

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return self.scale * self.frozen(self.first(x))


def prepared(
    model: nn.Module, measure: Measure | None = None, optimizer: Any = None, **outer: Any
) -> tuple[UserLoop, Any]:
    optimizer = optimizer or torch.optim.SGD(model.parameters(), 1.0)
    named = trained_parameters(model, [optimizer])
    loop = UserLoop(model, named, [optimizer], Ranks(5), measure)
    end, tensors = 0, []
    for name, parameter in named.items():
        tensors.append(Tensor(name, tuple(parameter.shape), "other", 0, end))
        end += parameter.numel()
    job = {
        "model": {"architecture": "external"},
        "outer": {"innerSteps": 5, "rate": 0.7, "momentum": 0.9, **outer, "optimizer": "nesterov"},
    }
    fragments = (Fragment(end, tuple(tensors)),)
    loop.prepare(Assignment("run", job, fragments))
    return loop, optimizer


def test_a_scalar_parameter_is_read_and_applied() -> None:
    model = Scaled()
    loop, _ = prepared(model)
    into = np.zeros(5, np.float32)
    assert loop.read(0, into)
    assert sorted(into)[-1] == 3
    loop.take(0, np.full(5, 7, np.float32), 0.0, None)
    assert all((parameter == 7).all() for parameter in model.parameters())


def test_an_evaluation_leaves_each_module_in_its_mode() -> None:
    model = Scaled()
    model.frozen.eval()
    loop, _ = prepared(model, lambda part, of: (4.0, 2))
    own = model.scale.item()
    measured = loop.evaluate((np.zeros(5, np.float32),), 0, 1)
    assert (measured.loss_sum, measured.tokens) == (4.0, 2)
    assert (model.training, model.first.training, model.frozen.training) == (True, True, False)
    assert model.scale.item() == own


def test_a_loss_below_zero_is_refused() -> None:
    loop, _ = prepared(Scaled(), lambda part, of: (-12.5, 32))
    with pytest.raises(HelioError, match=r"returned a loss of -12\.5 over 32"):
        loop.evaluate((np.zeros(5, np.float32),), 0, 1)


def test_fedprox_pulls_steps_toward_the_global_parameters() -> None:
    model = nn.Linear(1, 1, bias=False)
    loop, optimizer = prepared(model, proximal=0.25)
    loop.take(0, np.array([2.0], np.float32), 0.0, None)
    with torch.no_grad():
        model.weight.fill_(6.0)
    model.weight.grad = torch.zeros(1, 1)
    optimizer.step()
    # θ ← θ − μ (θ − θ_global)
    assert model.weight.item() == 5.0


def test_token_counting_does_not_cause_recompilation() -> None:
    graphs = 0

    def backend(graph: Any, inputs: Any) -> Any:
        nonlocal graphs
        graphs += 1
        return graph.forward

    model = nn.Linear(4, 4)
    counter = TokenCounter(model, None)
    compiled = torch.compile(model, backend=backend, fullgraph=True)
    for _ in range(12):
        compiled(torch.zeros(3, 4)).sum().backward()
    assert (counter.take(), graphs) == (36, 1)


@pytest.mark.parametrize("tokens", [-5, float("nan"), 0.5])
def test_an_invalid_token_count_is_refused(tokens: float) -> None:
    counter = TokenCounter(nn.Linear(1, 1), lambda: tokens)  # type: ignore[arg-type, return-value]
    with pytest.raises(HelioError, match="A step reported"):
        counter.stepped()
