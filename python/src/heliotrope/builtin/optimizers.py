"""Inner optimizers, matching `src/ml/training/optimizer.ts`.

AdamW is PyTorch's; Muon and SGD are defined here.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

import torch
from torch import Tensor, nn
from torch.optim import AdamW, Optimizer

from heliotrope.builtin.devices import has_fused_adamw
from heliotrope.builtin.models.layers import ParameterKind

if TYPE_CHECKING:
    from heliotrope.builtin.sharding.matrices import MatrixExchange

# Maximum elements that SGD and Muon update together, which bounds their temporaries.
_STACK_ELEMENTS = 2**24
# At the learning rate of a whole backbone, a classifier's new output layer needs dozens of steps to grow.
_NEW_LAYER_FACTOR = 30


def build_optimizers(
    job: Mapping[str, Any],
    parameters: Mapping[str, nn.Parameter],
    kinds: Mapping[str, ParameterKind],
    muon_dtype: torch.dtype = torch.float32,
    shapes: Mapping[str, torch.Size] | None = None,
    exchange: MatrixExchange | None = None,
) -> list[Optimizer]:
    """Build the optimizers from the job's `inner` settings.

    A group's `initial_lr` is its peak learning rate.

    :param muon_dtype: the type of Muon's matrix products
    :param shapes: the whole shapes, if `parameters` are shards; `exchange` then gives Muon whole matrices
    """
    inner = job["inner"]
    by_muon: dict[object, dict[str, Any]] = {}
    others: dict[object, dict[str, Any]] = {}
    for name, parameter in parameters.items():
        kind = kinds[name]
        decay = _decay_of(inner["weightDecay"], kind)
        if inner["optimizer"] == "muon" and kind.role == "matrix":
            # Group matrices by shape, so that they can be batched.
            shape = parameter.shape if shapes is None else shapes[name]
            group = by_muon.setdefault(
                (kind, shape, decay), {"kind": kind, "shape": shape, "initial_lr": inner["rate"]}
            )
        else:
            rate = inner["adamRate" if inner["optimizer"] == "muon" else "rate"]
            rate *= _rate_factor(job, name)
            group = others.setdefault((decay, rate), {"initial_lr": rate})
        group.setdefault("weight_decay", decay)
        group.setdefault("params", []).append(parameter)
    found: list[Optimizer] = []
    if by_muon:
        settings = inner["muonMomentum"], inner["newtonSchulzSteps"], inner.get("slowMomentum")
        found.append(Muon(list(by_muon.values()), *settings, muon_dtype, exchange))
    if others and inner["optimizer"] == "sgd":
        found.append(Sgd(list(others.values()), inner["sgdMomentum"]))
    elif others:
        betas = (inner["betas"][0], inner["betas"][1])
        fused = has_fused_adamw(next(iter(parameters.values())).device)
        found.append(AdamW(list(others.values()), betas=betas, eps=inner["epsilon"], fused=fused))
    return found


def state_keys(optimizer: Optimizer) -> tuple[str, ...]:
    """Keys of the optimizer's per-parameter state tensors."""
    if isinstance(optimizer, AdamW):
        return ("exp_avg", "exp_avg_sq")
    has_slow = isinstance(optimizer, Muon) and optimizer.slow is not None
    return ("momentum", "slow") if has_slow else ("momentum",)


def _rate_factor(job: Mapping[str, Any], name: str) -> float:
    model = job.get("model", {})
    is_new = name.rpartition(".")[0] == model.get("classifier", {}).get("outputLayer")
    trains_all = model.get("lora") is None and not model.get("headOnly")
    return _NEW_LAYER_FACTOR if is_new and trains_all and job["inner"]["optimizer"] != "sgd" else 1


def _decay_of(decay: float | Mapping[str, float], kind: ParameterKind) -> float:
    """A single value applies to all but biases and norms. A mapping gives one value per parameter role."""
    if isinstance(decay, Mapping):
        return decay.get(kind.role, 0)
    return 0 if kind.role == "vector" else decay


class Sgd(Optimizer):
    """Nesterov momentum, with decoupled weight decay (Loshchilov and Hutter, arXiv 1711.05101)."""

    def __init__(self, groups: list[dict[str, Any]], momentum: float) -> None:
        super().__init__(groups, {"lr": 0.0, "momentum": momentum, "weight_decay": 0.0})

    @torch.no_grad()
    def step(self, closure: None = None) -> None:  # type: ignore[override]
        for group in self.param_groups:
            parameters, at_once = group["params"], self._at_once(group)
            for begin in range(0, len(parameters), at_once):
                self._update({**group, "params": parameters[begin : begin + at_once]})

    def _at_once(self, group: Mapping[str, Any]) -> int:
        """How many of the group's parameters are updated together."""
        return max(1, _STACK_ELEMENTS // max(1, *(int(p.numel()) for p in group["params"])))

    def _update(self, group: Mapping[str, Any]) -> None:
        parameters, momentum, rate = group["params"], group["momentum"], group["lr"]
        gradients = [p.grad for p in parameters]
        for parameter in parameters:
            if "momentum" not in self.state[parameter]:
                self.state[parameter]["momentum"] = torch.zeros_like(parameter)
        buffers = [self.state[parameter]["momentum"] for parameter in parameters]
        torch._foreach_mul_(buffers, momentum)
        torch._foreach_add_(buffers, gradients)
        ahead = torch._foreach_add(gradients, buffers, alpha=momentum)
        torch._foreach_mul_(parameters, 1 - rate * group["weight_decay"])
        torch._foreach_add_(parameters, self._directions(list(ahead), group), alpha=-rate)

    def _directions(self, updates: list[Tensor], group: Mapping[str, Any]) -> list[Tensor]:
        return updates


class Muon(Sgd):
    """Muon (Jordan et al. 2024, kellerjordan.github.io/posts/muon).

    Replaces each update with the nearest semi-orthogonal matrix, scaled by √max(1, outputs / inputs).
    PyTorch's Muon is not used: it always computes in bfloat16, and cannot split fused matrices.
    """

    def __init__(
        self,
        groups: list[dict[str, Any]],
        momentum: float,
        newton_schulz_steps: int,
        slow: Mapping[str, float] | None = None,
        dtype: torch.dtype = torch.float32,
        exchange: MatrixExchange | None = None,
    ) -> None:
        super().__init__(groups, momentum)
        self._steps, self._dtype, self._exchange = newton_schulz_steps, dtype, exchange
        self.slow = slow

    def _at_once(self, group: Mapping[str, Any]) -> int:
        if self._exchange is None:
            return super()._at_once(group)
        return self._exchange.ranks * max(1, _STACK_ELEMENTS // int(group["shape"].numel()))

    def _mix_slow(self, updates: list[Tensor], group: Mapping[str, Any], slow: Mapping[str, float]) -> None:
        """Update the slow momentum and mix it into the updates (after MT-DAO, arXiv 2510.05361)."""
        for parameter, update in zip(group["params"], updates, strict=True):
            state = self.state[parameter]
            if "slow" not in state:
                state["slow"] = torch.zeros_like(parameter)
            state["slow"].lerp_(parameter.grad, 1 - 0.5 ** (1 / slow["halfLifeSteps"]))
            update.mul_(1 - group["momentum"]).lerp_(state["slow"], slow["share"])

    def _directions(self, updates: list[Tensor], group: Mapping[str, Any]) -> list[Tensor]:
        if self.slow is not None:
            self._mix_slow(updates, group, self.slow)
        orthogonalized = partial(self._orthogonalized, group["kind"])
        if self._exchange is None:
            return list(orthogonalized(torch.stack(updates)).unbind())
        return self._exchange.map(orthogonalized, updates, group["shape"][0])

    def _orthogonalized(self, kind: ParameterKind, matrices: Tensor) -> Tensor:
        rows, columns = matrices.shape[1:]
        width = columns // kind.blocks
        scale = math.sqrt(max(1, width / rows if kind.inputs_first else rows / columns))
        apart = matrices.unflatten(2, (kind.blocks, width)).transpose(1, 2)  # type: ignore[no-untyped-call]
        return (scale * orthogonalize(apart, self._steps, self._dtype)).transpose(1, 2).flatten(2)


# Coefficients of the quintic Newton–Schulz iteration (Jordan et al. 2024).
_A, _B, _C = 3.4445, -4.775, 2.0315
# From this aspect ratio upward, iterating on the Gram matrix is cheaper than iterating on X.
_GRAM_ASPECT_RATIO = 1.5


def orthogonalize(matrices: Tensor, steps: int, dtype: torch.dtype = torch.float32) -> Tensor:
    """Newton–Schulz: X ← P X with P = aI + bA + cA² and A = XXᵀ drives all singular values of X toward 1.

    For a wide X in float32, only A is iterated (A ← P A P), and X is multiplied once by the product of all P.

    :param matrices: […, rows, columns]
    :param dtype: the type of the products; the result has the type of `matrices`
    """
    if matrices.shape[-2] > matrices.shape[-1]:
        return orthogonalize(matrices.mT, steps, dtype).mT
    x = matrices / (matrices.square().sum((-2, -1), keepdim=True).sqrt() + 1e-7)
    if dtype != torch.float32:
        # Rounding gives A small negative eigenvalues, which grow without bound unless A is recomputed.
        x = x.flatten(0, -3).to(dtype)
        for _ in range(steps):
            gram = x @ x.mT
            x = torch.baddbmm(x, torch.baddbmm(gram, gram, gram, beta=_B, alpha=_C), x, beta=_A)
        return x.to(matrices.dtype).reshape(matrices.shape)
    rows, columns = x.shape[-2:]
    one = torch.eye(rows, dtype=x.dtype, device=x.device)

    def polynomial(gram: Tensor) -> Tensor:
        return gram @ (_C * gram + _B * one) + _A * one

    if columns < _GRAM_ASPECT_RATIO * rows:
        for _ in range(steps):
            x = polynomial(x @ x.mT) @ x
        return x
    gram = x @ x.mT
    whole = p = polynomial(gram)
    for _ in range(steps - 1):
        gram = p @ gram @ p
        p = polynomial(gram)
        whole = p @ whole
    return whole @ x
