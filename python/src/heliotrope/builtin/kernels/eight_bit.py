"""Products with a frozen matrix in int8 or FP8, for which GPUs have two to four times the arithmetic.

Both factors are rounded for each product, with one scale per row. The base keeps its own format, so
validation and the saved model are unaffected. Only a compiled block rounds fast enough to gain.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

import torch
from torch import Tensor

from heliotrope.builtin.kernels.kernel import TIMED_TOKENS, Kernel, shortest_s

Format = Literal["int8", "fp8"]

# The channels that are rotated together. Both sides of a matrix must be a multiple of this.
BLOCK = 64
_TYPES = {"int8": (torch.int8, 127), "fp8": (torch.float8_e4m3fn, 448)}
_TIMED_WIDTH = 4096


def _rounded(x: Tensor, form: Format) -> tuple[Tensor, Tensor]:
    dtype, largest = _TYPES[form]
    scales = x.abs().amax(1, keepdim=True).float().clamp(min=1e-20) / largest
    scaled = x.float() / scales
    return (scaled.round() if form == "int8" else scaled).to(dtype).contiguous(), scales


def _rotated(x: Tensor) -> Tensor:
    """Spreads each outlier over a block of channels, with a Hadamard matrix (QuaRot, arXiv 2404.00456)."""
    indices = torch.arange(BLOCK, device=x.device)
    common = indices[:, None] & indices
    bits: Tensor = sum((common >> bit for bit in range(1, BLOCK.bit_length())), common)
    hadamard: Tensor = (1 - 2 * (bits & 1)) * BLOCK**-0.5
    return (x.reshape(-1, BLOCK) @ hadamard.to(x.dtype)).view(x.shape)


def int8_product(x: Tensor, matrix: Tensor, is_gradient: bool) -> Tensor:
    """x · matrixᵀ. Activations have outliers that would leave int8 few levels; gradients have not."""
    factors = (x, matrix) if is_gradient else (_rotated(x), _rotated(matrix))
    (left, rows), (right, columns) = (_rounded(each, "int8") for each in factors)
    return (torch._int_mm(left, right.T) * rows * columns.T).to(x.dtype)


def fp8_product(x: Tensor, matrix: Tensor, is_gradient: bool) -> Tensor:
    """x · matrixᵀ"""
    (left, rows), (right, columns) = (_rounded(each, "fp8") for each in (x, matrix))
    return torch._scaled_mm(left, right.T, rows, columns.T, out_dtype=x.dtype, use_fast_accum=True)


PRODUCTS: dict[Format, Callable[[Tensor, Tensor, bool], Tensor]] = {"int8": int8_product, "fp8": fp8_product}
# `builtin/tuning.py` tests it on the run's own model, and `Passes` turns it on.
EIGHT_BIT = Kernel("8-bit products", lambda: int8_product)


def speedups(device: torch.device) -> dict[Format, float]:
    """For each format that the device multiplies: its rate over that of bfloat16, without the rounding."""
    random = torch.Generator(device).manual_seed(0)
    x, matrix = (
        torch.randn(rows, _TIMED_WIDTH, dtype=torch.bfloat16, device=device, generator=random)
        for rows in (2 * TIMED_TOKENS, _TIMED_WIDTH)
    )

    def product_s(form: Format) -> float:
        (left, rows), (right, columns) = (_rounded(each, form) for each in (x, matrix))
        if form == "int8":
            return shortest_s(lambda: torch._int_mm(left, right.T), device)
        options = {"out_dtype": x.dtype, "use_fast_accum": True}
        return shortest_s(lambda: torch._scaled_mm(left, right.T, rows, columns.T, **options), device)  # type: ignore[arg-type]

    found: dict[Format, float] = {}
    plain_s = shortest_s(lambda: x @ matrix.T, device)
    for form in PRODUCTS:
        try:
            found[form] = plain_s / product_s(form)
        except RuntimeError, ValueError:
            # FP8 needs compute capability 8.9, for example.
            continue
    return found
