"""Replaces the linear layers and embeddings of a `transformers` model with those of `layers.py`.

They compute the same, but can have a LoRA adapter, and can hold a frozen weight in int8 or NF4.
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn
from torch.utils._pytree import tree_map_only

from heliotrope.builtin.models.layers import Dense, Embedding, ParameterKind

# A subclass counts as a plain layer if it gives the plain result for this weight.
_PROBE = [[1.0, -2.0, 3.0], [0.5, 4.0, -1.0], [2.0, 0.0, 7.0]]


def replace_layers(parent: nn.Module) -> None:
    """Layers with a computation of their own, such as routers, stay."""
    for name, old in list(parent.named_children()):
        if (new := _replacement(old)) is None:
            replace_layers(old)
            stacks = {key: each.shape for key, each in old.named_parameters(recurse=False) if each.ndim == 3}
            # The library sets `is_transposed` on the experts that it reads one matrix at a time.
            if name == "experts" and stacks and not hasattr(old, "is_transposed"):
                old.forward = partial(_with_batched_stacks, old, old.forward, stacks)
        else:
            setattr(parent, name, new)


def _replacement(old: Any) -> nn.Module | None:
    if isinstance(old, nn.Linear) and _computes(old, nn.Linear, lambda w: (w[None], F.linear(w[None], w))):
        return _Dense(old.in_features, old.out_features, bias=old.bias is not None)
    if type(old).__name__ == "Conv1D":
        return _Dense(*old.weight.shape, bias=True, kind=ParameterKind("matrix", inputs_first=True))
    if isinstance(old, nn.Embedding):
        scale, ids = float(getattr(old, "embed_scale", 1)), torch.tensor([[2, 0]], device="cpu")
        if _computes(old, nn.Embedding, lambda w: (ids, w[ids] * scale)):
            return _Embedding(old.num_embeddings, old.embedding_dim, scale)
    return None


def _computes(layer: Any, plain: type, example: Callable[[Tensor], tuple[Tensor, Tensor]]) -> bool:
    """:param example: gives an input and the plain layer's output for a weight"""
    if type(layer) is plain:
        return True
    with torch.device("cpu"):
        weight, small = torch.tensor(_PROBE), copy.copy(layer)
        small._parameters, small.padding_idx = {"weight": weight, "bias": None}, None
        given, expected = example(weight)
        try:
            return not layer._modules and torch.allclose(small.forward(given), expected)
        except Exception:
            return False


class _ReadableWeight(nn.Module):
    """Keeps `weight` readable once it is frozen. Mamba multiplies by it without calling the layer."""

    def __getattr__(self, name: str) -> Any:
        if name == "weight" and "weight" not in self._parameters and self._modules.get("frozen") is not None:
            return _LazyWeight.of(self)
        return super().__getattr__(name)


class _Dense(_ReadableWeight, Dense):
    @property
    def weight_shape(self) -> tuple[int, int]:
        return self.outputs, self.inputs

    def whole_weight(self) -> Tensor:
        assert self.frozen is not None
        weight = self.frozen.lookup(slice(0, self.outputs))
        if self.lora_A is None or self.lora_B is None:
            return weight
        return weight + self.lora_scale * (self.lora_B.weight @ self.lora_A.weight)


class _Embedding(_ReadableWeight, Embedding):
    @property
    def weight_shape(self) -> tuple[int, int]:
        return self.rows, self.width

    def whole_weight(self) -> Tensor:
        return self.first_rows(self.rows)


class _LazyWeight(Tensor):
    """Dequantized only for a computation. Most models just ask for a weight's type or device."""

    layer: Any

    @classmethod
    def of(cls, layer: Any) -> Tensor:
        empty = torch.empty((), device=layer.frozen.values.device).expand(layer.weight_shape)
        lazy: Any = empty.as_subclass(cls)
        lazy.layer = layer
        return lazy  # type: ignore[no-any-return]

    @classmethod
    def __torch_function__(
        cls, function: Callable[..., Any], _types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        attribute = getattr(getattr(function, "__self__", None), "__name__", None)
        if attribute in ("dtype", "device", "shape"):
            with torch._C.DisableTorchFunctionSubclass():
                return function(*args)
        args, kwargs = tree_map_only(cls, lambda lazy: lazy.layer.whole_weight(), (args, kwargs or {}))
        return function(*args, **kwargs)


def _with_batched_stacks(
    experts: nn.Module,
    forward: Callable[..., Any],
    shapes: dict[str, torch.Size],
    /,
    *args: Any,
    **kwargs: Any,
) -> Any:
    stacks = {name: getattr(experts, name) for name in shapes}
    batched = {
        name: _Batched(each, shapes[name]) for name, each in stacks.items() if not torch.is_tensor(each)
    }
    # Instance attributes hide the modules' own.
    vars(experts).update(batched)
    try:
        return forward(*args, **kwargs)
    finally:
        for name in batched:
            del vars(experts)[name]


@dataclass(frozen=True)
class _Batched:
    """Lets frozen or adapted experts stand in `torch.bmm(x, experts)`, as in Llama 4."""

    stack: Any
    shape: torch.Size

    def __getitem__(self, index: Tensor | int) -> Any:
        return self.stack[index]

    @classmethod
    def __torch_function__(cls, function: Any, _types: Any, args: Any = (), _kwargs: Any = None) -> Any:
        if function is not torch.bmm:
            return NotImplemented
        return torch.stack([x @ args[1][expert] for expert, x in enumerate(args[0])])


class BiasedHead(Embedding):
    """An output layer with a bias, as in Phi-2 and GPT-J."""

    def __init__(self, rows: int, width: int) -> None:
        super().__init__(rows, width)
        self.bias = nn.Parameter(torch.zeros(rows))

    def capped(self, logits: Tensor) -> Tensor:
        return super().capped(logits + self.bias)
