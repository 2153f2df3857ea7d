"""A loop that undoes merges is stopped, and a healthy one is not. Needs no host."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import numpy as np
import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.user_loop import UserLoop
from tests.soak import in_soak
from tests.torch.test_user_loop import prepared

# Returns what the loop does after step number `n`. It is called before the island joins.
Habit = Callable[[nn.Module, Any], Callable[[int], object]]


class Masters(torch.optim.Optimizer):
    """Keeps its own copy of the weights."""

    def __init__(self, parameters: Any, *, reads_them: bool = False) -> None:
        super().__init__(parameters, {})
        self.own = self.param_groups[0]["params"]
        self.masters = [each.detach().clone() for each in self.own]
        self.inner, self.reads_them = torch.optim.Adam(self.masters, 1e-2), reads_them

    @torch.no_grad()
    def step(self) -> None:
        for master, parameter in zip(self.masters, self.own, strict=True):
            master.grad = parameter.grad
            if self.reads_them:
                master.copy_(parameter)
        self.inner.step()
        for master, parameter in zip(self.masters, self.own, strict=True):
            parameter.copy_(master)


def adam(parameters: Any) -> Any:
    return torch.optim.Adam(parameters, 1e-2)


def train(
    habit: Habit, make: Any = adam, steps: int = 5, rate: float = 0.7, momentum: float = 0.9, place: int = 0
) -> None:
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(8, 16), nn.Tanh(), nn.Linear(16, 8))
    optimizer = make(model.parameters())
    after_step = habit(model, optimizer)
    loop, _ = prepared(model, optimizer=optimizer, innerSteps=steps, rate=rate, momentum=momentum)
    loop.go_to(place)
    run = flat(loop, model)
    velocity = np.zeros_like(run)
    loop.entering()
    after_step(0)
    for step in range(1, 6 * steps + 1):
        x = torch.randn(64, 8)
        model.zero_grad()
        (model(x) - x).square().mean().backward()
        loop.sample("stepping")
        optimizer.step()
        loop.sample("stepped")
        if step % steps == 0:
            loop.sample("polling")
            change = flat(loop, model) - run
            velocity = momentum * velocity + change
            run = run + rate * (change + momentum * velocity)
            loop.take(0, run, 0.0, None)
            loop.sample("polled")
        with torch.no_grad():
            after_step(step)


def flat(loop: UserLoop, model: nn.Module) -> np.ndarray:
    into = np.zeros(sum(each.numel() for each in model.parameters()), np.float32)
    loop.read(0, into)
    return into


def each_step(change: Callable[[torch.Tensor], object]) -> Habit:
    return lambda model, _: lambda step: [change(each.data) for each in model.parameters()]


def nothing(*_: object) -> Callable[[int], None]:
    return lambda step: None


def averaging(*, copies: bool, restores: bool = False) -> Habit:
    def habit(model: nn.Module, _: object) -> Callable[[int], None]:
        average = copy.deepcopy(model.state_dict())

        def after_step(step: int) -> None:
            own = copy.deepcopy(model.state_dict())
            for name, tensor in own.items():
                average[name].lerp_(tensor, 0.05)
            if copies:
                model.load_state_dict(average)
            if restores:
                model.load_state_dict(own)

        return after_step

    return habit


def rolling_back(saved_at: int, loaded_at: int, prefix: str = "") -> Habit:
    def habit(model: nn.Module, _: object) -> Callable[[int], None]:
        saved: dict[str, torch.Tensor] = {}

        def after_step(step: int) -> None:
            if step == saved_at:
                saved.update({k: v.clone() for k, v in model.state_dict().items() if k.startswith(prefix)})
            if step == loaded_at:
                model.load_state_dict(saved, strict=False)

        return after_step

    return habit


def at_start(change: Callable[[nn.Module, Any], object]) -> Habit:
    return lambda model, optimizer: lambda step: step == 0 and change(model, optimizer)


def own_masters(model: nn.Module, optimizer: Any) -> None:
    optimizer.param_groups[0]["params"] = [each.detach().clone() for each in model.parameters()]


def reinitializing(model: nn.Module, _: object) -> None:
    for each in model[::2]:
        each.reset_parameters()


def own_progress(model: nn.Module, _: object) -> None:
    """Load a checkpoint of the first four steps of this round."""
    saved = copy.deepcopy(model)
    optimizer = adam(saved.parameters())
    for _ in range(4):
        x = torch.randn(64, 8)
        saved.zero_grad()
        (saved(x) - x).square().mean().backward()
        optimizer.step()
    model.load_state_dict(saved.state_dict())


OUTER = [(5, 0.7, 0.9), (5, 0.3, 0.0), *in_soak([(20, 0.7, 0.9), (5, 0.5, 0.5)])]
HEALTHY = {
    "plain": (nothing, adam),
    "clipping": (each_step(lambda w: w.clamp_(-0.05, 0.05)), adam),
    "pruning": (each_step(lambda w: w.mul_(w.abs() > w.abs().median())), adam),
    "normalization": (each_step(lambda w: w.copy_(nn.functional.normalize(w, dim=-1))), adam),
    "weight decay": (each_step(lambda w: w.mul_(0.95)), adam),
    "noise": (each_step(lambda w: w.add_(torch.randn_like(w), alpha=1e-2)), adam),
    "a moving average": (averaging(copies=False), adam),
    "evaluating a moving average": (averaging(copies=True, restores=True), adam),
    "a rollback within a round": (rolling_back(6, 7), adam),
    "an optimizer of its own": (nothing, lambda each: Masters(each, reads_them=True)),
    "dropping a parameter from the optimizer": (
        at_start(lambda _, own: own.param_groups[0]["params"].pop()),
        adam,
    ),
    "large steps": (nothing, lambda each: torch.optim.SGD(each, 1.0)),
}


@pytest.mark.parametrize("outer", [*OUTER, (1, 0.3, 0.0)])
@pytest.mark.parametrize("name", HEALTHY)
def test_a_healthy_loop_continues(name: str, outer: tuple[int, float, float]) -> None:
    train(*HEALTHY[name], *outer)


@pytest.mark.parametrize("outer", OUTER)
@pytest.mark.parametrize(
    ("habit", "make", "said"),
    [
        (averaging(copies=True), adam, "undid a merge"),
        (rolling_back(2, 23), adam, "undid a merge"),
        (rolling_back(2, 23, "2."), adam, r"undid a merge.* 2\.weight, 2\.bias to values"),
        (nothing, Masters, "The optimizer undoes merges"),
        (at_start(own_masters), adam, "The optimizer stopped training 0.weight.*deepspeed.initialize"),
        (at_start(reinitializing), adam, "run's weights"),
        (
            at_start(lambda model, _: model.load_state_dict(copy.deepcopy(model.state_dict()), assign=True)),
            adam,
            "The model replaced 0.weight",
        ),
    ],
)
def test_a_loop_that_undoes_merges_is_stopped(habit: Habit, make: Any, said: str, outer: Any) -> None:
    with pytest.raises(HelioError, match=said):
        train(habit, make, *outer)


@pytest.mark.parametrize("outer", OUTER)
def test_a_checkpoint_of_the_current_round_may_be_loaded_after_joining(outer: Any) -> None:
    with pytest.warns(UserWarning, match="counts as this island's progress") as said:
        train(at_start(own_progress), adam, *outer, place=100)
    assert len(said) == 1


def test_any_weights_may_be_loaded_into_a_run_of_plain_averages_before_its_first_merge() -> None:
    with pytest.warns(UserWarning, match="replaced the run's weights"):
        train(at_start(reinitializing), adam, 5, 1, 0)
    with pytest.raises(HelioError, match="replaced the run's weights"):
        train(at_start(reinitializing), adam, 5, 1, 0, place=100)
