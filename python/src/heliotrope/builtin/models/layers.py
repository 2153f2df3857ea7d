"""Layers that the model families share: linear layers with LoRA, embeddings, attention and dropout."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.models.frozen import FrozenMatrix
from heliotrope.builtin.models.projections import project

Role = Literal["embedding", "matrix", "kernel", "vector"]

_SPARSE_GRADIENT_ELEMENTS = 2**23
_HAS_FLASH_ATTENTION = torch.backends.cuda.is_flash_attention_available()


@dataclass(frozen=True)
class ParameterKind:
    """The role of a parameter, for the optimizer."""

    # embedding: token or position embeddings and the output head. matrix: hidden layers. kernel:
    # convolutions and stacked experts. vector: biases and norms.
    role: Role
    # The weight is stored as [inputs, outputs], as in GPT-2, instead of [outputs, inputs].
    inputs_first: bool = False
    # Number of fused matrices (q, k, v). Muon orthogonalizes each separately.
    blocks: int = 1


class Dense(nn.Module):
    """x · Wᵀ (+ b), plus (alpha / rank) · (x · Aᵀ) · Bᵀ with a LoRA adapter (Hu et al., arXiv 2106.09685).

    Parameters are zero until the run's values are loaded.
    """

    def __init__(
        self, inputs: int, outputs: int, *, bias: bool, kind: ParameterKind = ParameterKind("matrix")
    ) -> None:
        super().__init__()
        self.inputs, self.outputs, self.kind = inputs, outputs, kind
        self.weight = nn.Parameter(torch.zeros((inputs, outputs) if kind.inputs_first else (outputs, inputs)))
        self.bias = nn.Parameter(torch.zeros(outputs)) if bias else None
        # Replaces `weight` once a frozen base is loaded.
        self.frozen: FrozenMatrix | None = None
        self.lora_A: Dense | None = None
        self.lora_B: Dense | None = None
        self.lora_scale = 0.0

    def adapt(self, rank: int, alpha: float) -> None:
        self.lora_A = Dense(self.inputs, rank, bias=False)
        self.lora_B = Dense(rank, self.outputs, bias=False)
        self.lora_scale = alpha / rank

    def forward(self, x: Tensor) -> Tensor:
        if self.frozen is not None:
            return project(x, self)[0]
        y = F.linear(x, self.weight.t() if self.kind.inputs_first else self.weight, self.bias)
        if self.lora_A is None or self.lora_B is None:
            return y
        added: Tensor = self.lora_B(self.lora_A(x))
        return y + self.lora_scale * added


class TokenRows(nn.Module):
    """Adds `scale` · Δ[i] to row `ids[i]` of a table, like `trainable_token_indices` in PEFT."""

    kind = ParameterKind("embedding")
    ids: Tensor

    def __init__(self, ids: Sequence[int], width: int, scale: float) -> None:
        super().__init__()
        self.scale = scale
        self.weight = nn.Parameter(torch.zeros(len(ids), width))
        self.register_buffer("ids", torch.tensor(ids, device="cpu"), persistent=False)

    def forward(self, tokens: Tensor) -> Tensor:
        """The learned change of the table's rows for `tokens`."""
        return self.scale * ((tokens[..., None] == self.ids).to(self.weight.dtype) @ self.weight)

    def shift(self, logits: Tensor, x: Tensor) -> Tensor:
        """Add x · Δᵀ to the rows' logits, in place unless autograd needs them."""
        added = (self.scale * F.linear(x.float(), self.weight)).to(logits.dtype)
        return (logits.index_add if torch.is_grad_enabled() else logits.index_add_)(-1, self.ids, added)

    def backpropagate(self, gradient: Tensor, x: Tensor) -> Tensor:
        """For the logits' gradient [tokens, vocabulary], add that of Δ to `grad` and return that of x."""
        own = self.scale * gradient[:, self.ids].float()
        if self.weight.grad is not None:
            self.weight.grad.addmm_(own.T, x.float())
        return own @ self.weight


class Embedding(nn.Module):
    """An embedding table, or the output head of a language model. `scale` multiplies looked-up rows."""

    kind = ParameterKind("embedding")

    def __init__(self, rows: int, width: int, scale: float = 1) -> None:
        super().__init__()
        self.rows, self.width, self.scale = rows, width, scale
        # Soft-capping (Gemma 2, arXiv 2408.00118): logits become cap · tanh(logits / cap).
        self.logit_cap: float | None = None
        self.weight = nn.Parameter(torch.zeros(rows, width))
        # Replaces `weight` once a frozen base is loaded.
        self.frozen: FrozenMatrix | None = None
        self.lora_tokens: TokenRows | None = None

    def forward(self, ids: Tensor) -> Tensor:
        rows = self._lookup(ids) if self.lora_tokens is None else self._lookup(ids) + self.lora_tokens(ids)
        return rows if self.scale == 1 else rows * self.scale

    def _lookup(self, ids: Tensor) -> Tensor:
        if self.frozen is not None:
            return self.frozen.lookup(ids)
        # A dense gradient is a temporary of the table's size. A sparse one is added to `grad` in place.
        is_large = self.weight.numel() >= _SPARSE_GRADIENT_ELEMENTS
        sparse = is_large and ids.is_cpu and self.weight.grad is not None
        return F.embedding(ids, self.weight, sparse=sparse)

    def first_rows(self, count: int) -> Tensor:
        return self.weight[:count] if self.frozen is None else self.frozen.lookup(slice(count))

    def logits(self, x: Tensor, table: Tensor | None = None) -> Tensor:
        """:param table: a copy of `weight` in the type of x"""
        if self.frozen is None:
            logits = F.linear(x, self.weight if table is None else table)
        else:
            logits = self.frozen.linear(x)
        return self.capped(logits if self.lora_tokens is None else self.lora_tokens.shift(logits, x))

    def capped(self, logits: Tensor) -> Tensor:
        cap = self.logit_cap
        return logits if cap is None else cap * (logits.float() / cap).tanh_()


class RmsNorm(nn.Module):
    """x / √(mean(x²) + ε) · scale (Zhang and Sennrich, arXiv 1910.07467), summed in float32."""

    def __init__(self, width: int, epsilon: float) -> None:
        super().__init__()
        self.weight = nn.Parameter(torch.zeros(width))
        self.epsilon = epsilon

    def forward(self, x: Tensor) -> Tensor:
        # The fused kernel needs both arguments in one type.
        with torch.autocast(x.device.type, enabled=False):
            return F.rms_norm(x, self.weight.shape, self.weight.to(x.dtype), self.epsilon)


class Dropout(NamedTuple):
    """Dropout masks for one forward pass, generated by `dropout.py`."""

    rate: float
    # For each dropout layer: random residues per row […, 1], and per micro-batch and column.
    residues: Sequence[tuple[Tensor, Tensor]]
    # The micro-batch of the run file to which each row […] belongs.
    owners: Tensor

    def layers(self, first: int, number: int) -> Dropout:
        return Dropout(self.rate, self.residues[first : first + number], self.owners)


# A prime just below 2¹², so that the product of two residues is exact in float32.
DROPOUT_PRIME = 4093


def drop(x: Tensor, dropout: Dropout | None, place: int) -> Tensor:
    """Keeps an element where (u² + column) mod m, with u = row · column mod m, is below (1 − rate) m."""
    if dropout is None:
        return x
    rows, columns = dropout.residues[place]
    columns = columns[dropout.owners]
    u = _modulo(rows * columns)
    kept = _modulo(u * u + columns) < int((1 - dropout.rate) * DROPOUT_PRIME + 0.5)
    return (x * (kept.float() * (1 / (1 - dropout.rate)))).to(x.dtype)


def _modulo(x: Tensor) -> Tensor:
    """x mod m, reproducing Node's float32 formula x − m ⌊(x + ½) / m⌋.

    From 2²³ upward float32 cannot represent halves: an odd x rounds up, and m − 1 may become −1.
    """
    rounded = x + ((x >= 2**23) & (x % 2 == 1))
    return x - DROPOUT_PRIME * (rounded // DROPOUT_PRIME)


def residual_stream(x: Tensor) -> Tensor:
    """In bfloat16 if the products are. Many models' streams exceed the range of float16."""
    device = x.device.type
    is_half = torch.is_autocast_enabled(device) and torch.get_autocast_dtype(device) == torch.bfloat16
    return x.to(torch.bfloat16) if is_half else x


def attend(q: Tensor, k: Tensor, v: Tensor, scale: float | None = None, window: int | None = None) -> Tensor:
    """Causal attention with grouped queries (Ainslie et al., arXiv 2305.13245).

    :param q: [batch, sequence, heads, head width]
    :param k: like `q`, as is `v`, but may have fewer heads; each then serves consecutive query heads. If it
        is longer, the queries are those of its last tokens.
    :param window: a query sees itself and the `window` − 1 keys before
    :returns: [batch, sequence, heads · head width]
    """
    queries, keys = q.shape[1], k.shape[1]
    is_plain = queries == keys and (window is None or window >= keys)
    mask = None if is_plain else causal_mask(queries, keys, window, q.device)
    served = q.shape[2] // k.shape[2]
    is_grouped = served > 1 and groups_queries(v, v.dtype, mask)
    if served > 1 and not is_grouped:
        k, v = k.repeat_interleave(served, dim=2), v.repeat_interleave(served, dim=2)
    # RoPE returns float32 even under autocast.
    q, k, v = (x.to(v.dtype).transpose(1, 2) for x in (q, k, v))
    mixed = F.scaled_dot_product_attention(
        q, k, v, mask, is_causal=mask is None, scale=scale, enable_gqa=is_grouped
    )
    return mixed.transpose(1, 2).flatten(2)


def causal_mask(queries: int, keys: int, window: int | None, device: torch.device) -> Tensor:
    """[queries, keys]: which keys the last `queries` tokens see."""
    sees = torch.ones((queries, keys), dtype=torch.bool, device=device).tril_(keys - queries)
    return sees if window is None else sees.triu_(keys - queries + 1 - window)


def groups_queries(key: Tensor, dtype: torch.dtype, mask: Tensor | None) -> bool:
    """Whether attention can do without repeated keys.

    On CUDA, that needs FlashAttention, or PyTorch falls back to storing all scores. The Windows builds lack
    it, and so do the GPUs that train in float16.
    """
    is_flash = _HAS_FLASH_ATTENTION and dtype == torch.bfloat16 and mask is None and key.shape[-1] <= 256
    return not key.is_cuda or is_flash


def kinds_of(model: nn.Module) -> dict[str, ParameterKind]:
    """The kind of every parameter, in model order."""
    kinds: dict[str, ParameterKind] = {}
    for path, module in model.named_modules():
        for name, parameter in module.named_parameters(path, recurse=False):
            if parameter.ndim < 2 or name.endswith("bias"):
                kinds[name] = ParameterKind("vector")
            elif parameter.ndim > 2:
                kinds[name] = ParameterKind("kernel")
            else:
                kinds[name] = getattr(module, "kind", ParameterKind("matrix"))
    return kinds


def add_lora(model: nn.Module, targets: Sequence[str], rank: int, alpha: float) -> None:
    """Freeze a model and add LoRA adapters, with PEFT's parameter names.

    :param targets: the last name component of each layer to adapt
    """
    model.requires_grad_(False)
    for name, layer in list(model.named_modules()):
        if isinstance(layer, Dense) and name.rpartition(".")[2] in targets:
            layer.adapt(rank, alpha)


def unfreeze(model: nn.Module, modules: Sequence[str]) -> None:
    """Train the parameters of the modules with these last name components, like PEFT's `modules_to_save`."""
    for name, parameter in model.named_parameters():
        if name.split(".")[-2] in modules:
            parameter.requires_grad_(True)
