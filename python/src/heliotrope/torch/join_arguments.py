"""Checks the arguments of `heliotrope.join`, and finds what they train."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.optimizers import stepping_optimizers
from heliotrope.torch.parameters import matching, parameters_of, require_trainable, select_trained
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.stages import Stages
from heliotrope.torch.stored import is_localized


def find_trained(
    model: nn.Module, optimizer: Any, trainable_later: Sequence[str], ranks: Ranks
) -> tuple[list[torch.optim.Optimizer], dict[str, nn.Parameter]]:
    """This rank's optimizers and exchanged parameters. A collective, whose errors all ranks raise."""
    own = parameters_of(model)
    later = matching(
        trainable_later, {name: None for each in ranks.gathered(list(own)) for name in each}, "parameter"
    )
    optimizers: list[torch.optim.Optimizer] = []
    named: dict[str, nn.Parameter] = {}

    def find() -> None:
        if isinstance(model, Stages):
            model.require_distinct_names()
        optimizers.extend(stepping_optimizers(model, optimizer))
        _require_registered(own, optimizers)
        named.update(select_trained(own, optimizers, later))

    ranks.together(find)
    require_trainable(any(ranks.gathered(bool(named))))
    return optimizers, named


def _require_registered(own: Mapping[str, nn.Parameter], optimizers: Sequence[torch.optim.Optimizer]) -> None:
    known = set(map(id, own.values()))
    trained = (tensor for each in optimizers for group in each.param_groups for tensor in group["params"])
    if any(is_localized(tensor) and id(tensor) not in known for tensor in trained):
        raise HelioError(
            "HELIO-2003",
            "The model does not list its tensor-parallel parameters, because DDP has run a forward pass.",
            "Call heliotrope.join() and enter the island before the first forward pass.",
        )


def require_data(data: str | Path | None, examples: int | None) -> None:
    if examples is not None and not (isinstance(examples, int) and 1 <= examples < 2**53):
        raise HelioError(
            "HELIO-1006", f"examples is {examples!r}.", "Pass len(dataset), which is at least 1."
        )
    # A misspelled path would start a new privacy budget.
    if data is not None and not Path(data).exists():
        raise HelioError("HELIO-1006", f"data names {data}, which does not exist.", "Correct the path.")
