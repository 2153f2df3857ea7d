"""Loss functions. A large vocabulary's logits are computed only for targets, and in chunks."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.models.layers import Embedding

# Logits per chunk: 64 MB on a CPU, 256 MB on a GPU.
_CPU_CHUNK_LOGITS, _GPU_CHUNK_LOGITS = 2**24, 2**26


def loss_of(outputs: Tensor, targets: Tensor, weights: Tensor, smoothing: float) -> Tensor:
    """Weighted sum of per-row losses: cross-entropy in nats, or mean squared error."""
    if targets.is_floating_point():
        losses = (outputs.float() - targets).square().mean(1)
    else:
        logits = outputs.float().flatten(0, -2)
        losses = F.cross_entropy(logits, targets.flatten(), reduction="none", label_smoothing=smoothing)
    return (losses * weights.flatten()).sum()


def chunk_logits(device: torch.device) -> int:
    return _CPU_CHUNK_LOGITS if device.type == "cpu" else _GPU_CHUNK_LOGITS


@torch.no_grad()
def chunked_cross_entropy(
    hidden: Tensor,
    head: Embedding,
    targets: Tensor,
    weights: Tensor,
    *,
    dtype: torch.dtype,
    smoothing: float = 0.0,
    gradient_scale: float | None = None,
) -> tuple[Tensor, Tensor | None]:
    """The weighted sum of cross-entropies of `hidden · headᵀ`, holding one chunk of logits at a time.

    The gradient of a chunk's logits, softmax − target distribution, overwrites the logits. It is propagated
    at once, so nothing is saved or recomputed (as in Liger Kernel, arXiv 2410.10989, section 3.2).

    :param hidden: [tokens, width]; `targets` and `weights` are [tokens]
    :param dtype: type of the matrix products
    :param gradient_scale: if given, add this multiple of the loss's gradient to a trainable head's `grad`
    :returns: the loss, and the scaled gradient of `hidden` if `gradient_scale` is given
    """
    loss = torch.zeros((), device=hidden.device)
    hidden_gradient = None if gradient_scale is None else torch.empty_like(hidden)
    for parameter in head.parameters(recurse=False) if gradient_scale is not None else ():
        # FSDP2 takes a sharded head's gradient after each backward pass.
        if parameter.requires_grad and parameter.grad is None:
            parameter.grad = torch.zeros_like(parameter)
    table = head.weight.to(dtype) if head.frozen is None else None
    chunk_tokens = max(1, chunk_logits(hidden.device) // head.rows)
    for begin in range(0, len(hidden), chunk_tokens):
        chunk = slice(begin, begin + chunk_tokens)
        x, target, weight = hidden[chunk].to(dtype), targets[chunk, None], weights[chunk, None]
        logits = head.logits(x, table).float()
        cap = head.logit_cap
        # The derivative of soft-capping, 1 − tanh².
        slope = None if cap is None or gradient_scale is None else (logits / cap).square_().neg_().add_(1)
        logits -= logits.amax(1, keepdim=True)
        expected = logits.gather(1, target)
        if smoothing > 0:
            expected = expected.lerp(logits.mean(1, keepdim=True), smoothing)
        total = logits.exp_().sum(1, keepdim=True)
        loss += (weight * (total.log() - expected)).sum()
        if hidden_gradient is not None and gradient_scale is not None:
            weight = weight * gradient_scale
            logits *= weight / total
            logits.scatter_add_(1, target, (smoothing - 1) * weight)
            if smoothing > 0:
                logits -= weight * (smoothing / head.rows)
            if slope is not None:
                logits *= slope
            hidden_gradient[chunk] = _propagate(logits.to(dtype), x, head, table)
            if head.lora_tokens is not None:
                hidden_gradient[chunk] += head.lora_tokens.backpropagate(logits, x)
            if (bias := getattr(head, "bias", None)) is not None and bias.grad is not None:
                bias.grad += logits.sum(0)
        # Free this chunk before the next is allocated.
        del logits, slope
    return loss, hidden_gradient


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
