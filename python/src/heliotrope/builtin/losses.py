"""Loss functions. A language model's logits are computed only for targets, and in chunks."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.models.compiled import call_compiled
from heliotrope.builtin.models.layers import Embedding

# Logits per chunk: 64 MB on a CPU, 256 MB on a GPU.
_CPU_CHUNK_LOGITS, _GPU_CHUNK_LOGITS = 2**24, 2**26
# A GPU multiplies rows in tiles of this many.
_TILE_TOKENS = 128


def loss_of(outputs: Tensor, targets: Tensor, weights: Tensor, smoothing: float) -> Tensor:
    """Weighted sum of per-row losses: cross-entropy in nats, or mean squared error."""
    if targets.is_floating_point():
        losses = (outputs.float() - targets).square().mean(1)
    else:
        losses = F.cross_entropy(outputs.float(), targets, reduction="none", label_smoothing=smoothing)
    return (losses * weights).sum()


def chunk_logits(device: torch.device) -> int:
    return _CPU_CHUNK_LOGITS if device.type == "cpu" else _GPU_CHUNK_LOGITS


@torch.no_grad()
def chunked_cross_entropy(
    hidden: Tensor,
    head: Embedding,
    targets: Tensor,
    weights: Tensor | None = None,
    *,
    dtype: torch.dtype,
    smoothing: float = 0.0,
    compiled: bool = False,
) -> tuple[Tensor, Tensor | None]:
    """The cross-entropies of `hidden · headᵀ`, holding one chunk of logits at a time.

    The gradient of a chunk's logits, softmax − target distribution, is propagated at once, so nothing is
    saved or recomputed (as in Liger Kernel, arXiv 2410.10989, section 3.2).

    :param hidden: [tokens, width]; `targets` and `weights` are [tokens]
    :param weights: if given, add the gradient of the weighted sum to a trainable head's `grad`
    :param dtype: type of the matrix products
    :returns: each token's loss, and with `weights` the gradient of `hidden`
    """
    losses = torch.empty(len(hidden), device=hidden.device)
    hidden_gradient = None if weights is None else torch.empty_like(hidden)
    for parameter in head.parameters(recurse=False) if weights is not None else ():
        # FSDP2 takes a sharded head's gradient after each backward pass.
        if parameter.requires_grad and parameter.grad is None:
            parameter.grad = torch.zeros_like(parameter)
    table = head.weight.to(dtype) if head.frozen is None else None
    chunk_tokens = max(1, chunk_logits(hidden.device) // head.rows)
    chunk_tokens -= chunk_tokens % _TILE_TOKENS if chunk_tokens > _TILE_TOKENS else 0
    for begin in range(0, len(hidden), chunk_tokens):
        chunk = slice(begin, begin + chunk_tokens)
        x, ids = hidden[chunk].to(dtype), targets[chunk].clone()
        own = None if weights is None else weights[chunk].clone()
        # The compiler would give a single row a graph of its own.
        function = _compiled_of_logits if compiled and len(x) > 1 else _of_logits
        losses[chunk], gradient = function(head.logits(x, table), ids, own, head.logit_cap, smoothing, dtype)
        if hidden_gradient is not None:
            hidden_gradient[chunk] = _propagate(gradient, x, head, table)
            if head.lora_tokens is not None:
                hidden_gradient[chunk] += head.lora_tokens.backpropagate(gradient, x)
            if (bias := getattr(head, "bias", None)) is not None and bias.grad is not None:
                bias.grad += gradient.sum(0, dtype=torch.float32)
        # Free this chunk before the next is allocated.
        del gradient
    return losses, hidden_gradient


def _of_logits(
    logits: Tensor,
    ids: Tensor,
    weights: Tensor | None,
    cap: float | None,
    smoothing: float,
    dtype: torch.dtype,
) -> tuple[Tensor, Any]:
    """Each row's loss, and with `weights` the gradient of the logits before any soft cap."""
    ids, logits = ids[:, None], logits.float()
    # The derivative of soft-capping, 1 − tanh².
    slope = None if cap is None or weights is None else (logits / cap).square_().neg_().add_(1)
    # Each assignment frees the previous values.
    logits = logits.log_softmax(1)
    expected = logits.gather(1, ids)
    losses = -(expected.lerp(logits.mean(1, keepdim=True), smoothing) if smoothing else expected)[:, 0]
    if weights is None:
        return losses, None
    uniform, weights = smoothing / logits.shape[1], weights[:, None]
    gradient = (logits.exp_().sub_(uniform) if smoothing else logits.exp_()).mul_(weights)
    of_targets = (expected.expm1() + (smoothing - uniform)) * weights
    if slope is not None:
        gradient, of_targets = gradient.mul_(slope), of_targets * slope.gather(1, ids)
    return losses, gradient.to(dtype).scatter_(1, ids, of_targets.to(dtype))


def _compiled_of_logits(*arguments: Any) -> tuple[Tensor, Any]:
    return call_compiled(_of_logits, [(each, 0) for each in arguments[:3]], *arguments)  # type: ignore[no-any-return]


def _propagate(gradient: Tensor, x: Tensor, head: Embedding, table: Tensor | None) -> Tensor:
    """Backpropagate the logits' gradient through `x · tableᵀ`, and return the gradient of x."""
    if table is None:
        assert head.frozen is not None
        return head.frozen.backpropagate(gradient)
    if (accumulated := head.weight.grad) is not None:
        if x.dtype == accumulated.dtype:
            accumulated.addmm_(gradient.T, x)
        else:
            accumulated += gradient.T @ x
    return gradient @ table


def _multi_label_loss(outputs: Tensor, targets: Tensor, weights: Tensor, smoothing: float) -> Tensor:
    smoothed = targets.lerp(torch.full_like(targets, 0.5), smoothing)
    losses = F.binary_cross_entropy_with_logits(outputs.float(), smoothed, reduction="none")
    return (losses.mean(1) * weights).sum()


# By `model.task`. Each returns the weighted sum over rows.
TASK_LOSSES: Mapping[str, Callable[[Tensor, Tensor, Tensor, float], Tensor]] = {
    "classification": loss_of,
    "regression": loss_of,
    "multi-label": _multi_label_loss,
}
