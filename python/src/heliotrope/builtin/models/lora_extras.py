"""LoRA parameters besides the adapters of linear layers: token rows, and adapters of stacked experts.

`src/ml/models/token-rows.ts` and `expert-lora.ts` define the same parameters for the host.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.models.layers import Dense, Embedding, ParameterKind, TokenRows
from heliotrope.errors import HelioError


def extend_lora(model: nn.Module, lora: Mapping[str, Any] | None) -> None:
    """Add the trainable parameters of the job's `lora.tokenRows` and `lora.experts` to a frozen model.

    :raises HelioError: HELIO-4006 if the model lacks a table or a row that the job names
    """
    if lora is None:
        return
    modules = dict(model.named_modules())
    if rows := lora.get("tokenRows"):
        for name in rows["modules"]:
            table = modules.get(name)
            if not isinstance(table, Embedding) or max(rows["ids"]) >= table.rows:
                raise HelioError(
                    "HELIO-4006",
                    f"The run trains token rows of {name}, which this island's model does not have.",
                    "The run's host can set model.lora.trainableTokens to [].",
                )
            table.lora_tokens = TokenRows(rows["ids"], table.width, rows["scale"])
    if experts := lora.get("experts"):
        for name, module in modules.items():
            if name.endswith(".experts"):
                _adapt_experts(module, experts["targets"], experts["rank"], lora["alpha"] / lora["rank"])


def _adapt_experts(module: nn.Module, targets: Sequence[str], rank: int, scale: float) -> None:
    """Give each expert its own A and B, as PEFT's `target_parameters` does.

    PEFT adds B · A to the whole stack. Here an expert computes x · W + scale · (x · Aᵀ) · Bᵀ for its own
    tokens, so W may be quantized and no update is materialized.
    """
    shapes = {name: p.shape for name, p in module.named_parameters(recurse=False) if p.ndim == 3}
    up, down = shapes.get("gate_up_proj", shapes.get("up_proj")), shapes.get("down_proj")
    if up is None or down is None:
        return
    count, names = up[0], [name for name in shapes if name in targets]
    kind = ParameterKind("matrix", inputs_first=True, blocks=count)
    downs, ups = {}, {}
    for name in names:
        outputs, inputs = shapes[name][1:] if up[2] == down[1] else reversed(shapes[name][1:])
        own_rank = 2 * rank if name == "gate_up_proj" else rank
        downs[name] = Dense(inputs, count * own_rank, bias=False, kind=kind)
        ups[name] = Dense(own_rank, count * outputs, bias=False, kind=kind)
    module.lora_A, module.lora_B = nn.ModuleDict(downs), nn.ModuleDict(ups)

    def cover(module: nn.Module, _arguments: Any) -> None:
        # Instance attributes hide the frozen stacks, which DPO's reference model shares. One split per pass
        # gives one gradient, where a slice per expert would give a full-size gradient for each.
        for name in names:
            factors = (layers[name].weight.chunk(count, dim=1) for layers in (downs, ups))
            vars(module)[name] = AdaptedStack(getattr(module, name), list(zip(*factors, strict=True)), scale)

    def uncover(module: nn.Module, _arguments: Any, _result: Any) -> None:
        for name in names:
            vars(module).pop(name, None)

    module.register_forward_pre_hook(cover)
    module.register_forward_hook(uncover, always_call=True)


@dataclass(frozen=True)
class AdaptedStack:
    """Takes the parameter's place in `F.linear(x, experts[i])` and `x @ experts[i]`."""

    weights: Any
    # Aᵀ and Bᵀ of each expert.
    factors: Sequence[tuple[Tensor, ...]]
    scale: float

    def __getitem__(self, index: Tensor | int) -> _AdaptedExpert:
        expert = int(index)
        down, up = self.factors[expert]
        return _AdaptedExpert(self.weights[expert], down, up, self.scale)

    def updates(self, rows: Tensor, counts: Sequence[int]) -> Tensor:
        """(x · Aᵀ) · Bᵀ without the scale, for `counts` consecutive rows per expert."""
        groups = zip(torch.split(rows, list(counts)), self.factors, strict=True)
        return torch.cat([x @ down @ up for x, (down, up) in groups if len(x) > 0])


@dataclass(frozen=True)
class _AdaptedExpert:
    weight: Any
    down: Tensor
    up: Tensor
    scale: float

    @classmethod
    def __torch_function__(
        cls, function: Callable[..., Tensor], _types: Any, args: tuple[Any, ...], _kwargs: Any = None
    ) -> Any:
        if function not in (F.linear, Tensor.matmul, Tensor.__matmul__):
            return NotImplemented
        x, expert, *bias = args
        return function(x, expert.weight, *bias) + expert.scale * (x @ expert.down @ expert.up)
