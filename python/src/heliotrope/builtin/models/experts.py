"""The frozen experts of a mixture-of-experts layer, which `transformers` stacks in one 3-D parameter."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.models.frozen import FrozenMatrix


def holds_experts(name: str, parameter: Tensor) -> bool:
    return parameter.ndim == 3 and ".experts." in name


class FrozenExperts(nn.Module):
    """Takes the parameter's place in `F.linear(x, experts[i])` and `x @ experts[i]`."""

    def __init__(self, matrices: Iterable[FrozenMatrix]) -> None:
        super().__init__()
        self.matrices: Any = nn.ModuleList(matrices)

    def __getitem__(self, index: Tensor | int) -> _Expert:
        return _Expert(self.matrices[int(index)])


@dataclass(frozen=True)
class _Expert:
    """Not a tensor, so that autograd cannot save a dequantized copy of every expert."""

    matrix: FrozenMatrix

    @classmethod
    def __torch_function__(
        cls, function: Callable[..., Tensor], _types: Any, args: tuple[Any, ...], _kwargs: Any = None
    ) -> Any:
        x, expert, *bias = args
        if function is F.linear:
            return expert.matrix.linear(x, *bias)
        if function in (Tensor.matmul, Tensor.__matmul__):
            return expert.matrix.linear(x, transposed=True)
        return NotImplemented
