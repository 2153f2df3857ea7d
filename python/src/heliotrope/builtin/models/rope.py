"""Rotary position embeddings (RoPE; Su et al., arXiv 2104.09864) and their long-context scaling."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from heliotrope.builtin.models.base_config import BaseConfig


@dataclass(frozen=True)
class Rope:
    # Radians per position for each pair of head dimensions.
    frequencies: NDArray[np.float64]
    # Scale factor for cos and sin.
    magnitude: float = 1.0

    def tables(self, positions: int) -> tuple[Tensor, Tensor]:
        """cos and sin of each position's angles, [positions, 1, head width / 2]."""
        angles = np.arange(positions)[:, None, None] * self.frequencies
        cos, sin = (
            torch.from_numpy((self.magnitude * f(angles)).astype(np.float32)) for f in (np.cos, np.sin)
        )
        return cos, sin


def rotate(x: Tensor, cos: Tensor, sin: Tensor, dtype: torch.dtype | None = None) -> Tensor:
    """Rotate each pair (xᵢ, x_{i + w/2}) by its position's angle. x is [batch, sequence, heads, width].

    :param dtype: of the result; the arithmetic is in float32
    """
    dtype = dtype or torch.promote_types(x.dtype, cos.dtype)
    if not torch.compiler.is_compiling():
        return _Rotation.apply(x, cos, sin, dtype)  # type: ignore[no-any-return]
    a, b = x.chunk(2, dim=-1)
    return torch.cat((a * cos - b * sin, b * cos + a * sin), dim=-1).to(dtype)


class _Rotation(torch.autograd.Function):
    """Writes each half once, in its final type. The gradient is the rotation by the opposite angle."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, cos: Tensor, sin: Tensor, dtype: torch.dtype) -> Tensor:
        ctx.tables, ctx.dtype = (cos, sin), x.dtype
        return _rotated(x, cos, sin, dtype, 1)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None, None]:
        cos, sin = ctx.tables
        return _rotated(gradient, cos, sin, ctx.dtype, -1), None, None, None


def _rotated(x: Tensor, cos: Tensor, sin: Tensor, dtype: torch.dtype, sign: int) -> Tensor:
    y = torch.empty(x.shape, dtype=dtype, device=x.device)
    (a, b), (first, second) = x.chunk(2, dim=-1), y.chunk(2, dim=-1)
    torch.addcmul(a * cos, b, sin, value=-sign, out=first)
    torch.addcmul(b * cos, a, sin, value=sign, out=second)
    return y


def plain_rope(theta: float, head_width: int) -> Rope:
    return Rope(theta ** (-2 * np.arange(head_width // 2) / head_width))


def read_rope(config: BaseConfig, positions: int, head_width: int) -> Rope:
    """`rope_theta` and `rope_scaling`, or, since transformers 5, both of them in `rope_parameters`."""
    theta = config.take("rope_theta", 10_000)
    config.expect("partial_rotary_factor", 1)
    outer_context = config.take("original_max_position_embeddings")
    inner = BaseConfig(config.take("rope_scaling") or config.take("rope_parameters") or {}, "rope_parameters")
    inner.expect("partial_rotary_factor", 1)
    theta = inner.take("rope_theta", theta)
    rope = plain_rope(theta, head_width)
    # `type` is the older name.
    older = inner.take("type", "default")
    kind = inner.take("rope_type", older)
    context = outer_context or inner.take("original_max_position_embeddings", positions)
    match kind:
        # Dynamic scaling applies only beyond the original context length, which is never exceeded here.
        case "default" | "dynamic":
            inner.take("factor")
        case "linear":
            rope = Rope(rope.frequencies / inner.take("factor"))
        case "llama3":
            rope = _llama3(rope.frequencies, inner, context)
        case "yarn":
            rope = _yarn(rope.frequencies, inner, context, positions, math.log(theta))
        case _:
            raise inner.foreign("rope_type", kind)
    inner.done()
    return rope


def _llama3(plain: NDArray[np.float64], config: BaseConfig, context: int) -> Rope:
    """Llama 3.1 scaling: divide low frequencies, keep high ones, and interpolate in between."""
    factor, low, high = (config.take(key) for key in ("factor", "low_freq_factor", "high_freq_factor"))
    turns = context * plain / (2 * math.pi)
    kept = np.clip((turns - low) / (high - low), 0, 1)
    return Rope((1 - kept) * plain / factor + kept * plain)


def _yarn(
    plain: NDArray[np.float64], config: BaseConfig, context: int, positions: int, log_theta: float
) -> Rope:
    """YaRN (Peng et al., arXiv 2309.00071)."""
    # Some published configs have this key, which `transformers` ignores.
    config.take("attn_factor")
    pairs = len(plain)
    factor = config.take("factor", positions / context)

    def pair_at(turns: float) -> float:
        return pairs * math.log(context / (turns * 2 * math.pi)) / log_theta

    first, last = pair_at(config.take("beta_fast", 32)), pair_at(config.take("beta_slow", 1))
    if config.take("truncate", True):
        first, last = math.floor(first), math.ceil(last)
    begin, end = max(first, 0), min(last, 2 * pairs - 1)
    divided = np.clip((np.arange(pairs) - begin) / (end - begin or 0.001), 0, 1)
    scale, scale_all = config.take("mscale", 0), config.take("mscale_all_dim", 0)
    magnitude = (
        _magnitude(factor, scale) / _magnitude(factor, scale_all)
        if scale and scale_all
        else _magnitude(factor)
    )
    return Rope(plain / factor * divided + plain * (1 - divided), config.take("attention_factor", magnitude))


def _magnitude(factor: float, by: float = 1) -> float:
    return 1 if factor <= 1 else 0.1 * by * math.log(factor) + 1
