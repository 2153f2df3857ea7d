"""Several rows as one sequence without padding.

Only attention mixes tokens, and it keeps the rows apart. A row may also share its first tokens with the row
before it. Those are computed once: the row's own queries then attend to the earlier row's keys and values.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from numpy.typing import NDArray
from torch import Tensor

from heliotrope.builtin.kernels.varlen_attention import VARLEN_ATTENTION, supports_heads
from heliotrope.builtin.models.layers import attend

Integers = NDArray[np.int64]

# A sequence has a multiple of this many tokens, so that allocators and kernel caches see few distinct sizes.
LENGTH_STEP = 16


def common_length(before: Integers, row: Integers) -> int:
    """The tokens that `row` can share with the row before it. It keeps one, so that it has a query."""
    end = min(len(before), len(row) - 1)
    return int(np.append(before[:end] != row[:end], True).argmax())


class Packed:
    """Takes the place of a `KvCache` in one forward pass and its backward pass.

    :param rows: the token ids of each row, without padding
    :param shares: compute the tokens that consecutive rows begin with only once
    """

    def __init__(self, rows: Sequence[Integers], device: torch.device, *, shares: bool = False) -> None:
        shared = [0, *(common_length(*pair) if shares else 0 for pair in pairwise(rows))]
        # The filler is one more row, which nothing reads.
        filler = np.zeros((sum(shared) - sum(map(len, rows))) % LENGTH_STEP, np.int64)
        parts = [*zip(rows, shared, strict=True), *([(filler, 0)] if len(filler) else [])]
        offsets = np.cumsum([(0, 0), *((len(row) - skip, len(row)) for row, skip in parts)], 0).T
        places: list[Integers] = []
        for (_, skip), (begin, end) in zip(parts, pairwise(offsets[0]), strict=True):
            own = np.arange(begin, end)
            places.append(np.concatenate([places[-1][:skip], own]) if skip else own)
        # For each row, the index in the sequence of each of its tokens.
        self.places = places[: len(rows)]
        positions = [np.arange(skip, len(row)) for row, skip in parts[: len(rows)]]
        # Both are [1, tokens]. The filler may be longer than the model's context.
        self.tokens, self.positions = (
            torch.from_numpy(np.concatenate(each)[None]).to(device)
            for each in ([row[skip:] for row, skip in parts], [*positions, filler])
        )
        self._keys = torch.from_numpy(np.concatenate(places)).to(device) if any(shared) else None
        # [2, rows + 1]: where each row's queries begin, and its keys.
        self._bounds: list[list[int]] = offsets.tolist()
        self._host_offsets = torch.from_numpy(np.ascontiguousarray(offsets))
        self._offsets = [torch.from_numpy(each.astype(np.int32)).to(device) for each in offsets]
        # The longest row is a size, so that a compiled block accepts any.
        self._longest = self.tokens.new_empty((max(len(filler), *map(len, rows), 2), 0))

    def varying_sizes(self) -> list[tuple[Tensor, int]]:
        """The tensors that `attend` reads, each with its dimension that differs between passes."""
        vectors = [*self._offsets, self._longest, *([] if self._keys is None else [self._keys])]
        return [(self._host_offsets, 1), *((each, 0) for each in vectors)]

    def attend(
        self, q: Tensor, k: Tensor, v: Tensor, scale: float | None = None, window: int | None = None
    ) -> Tensor:
        """Like `layers.attend`, for a batch of this one sequence."""
        q, k, v = q[0].to(v.dtype), self._of_rows(k[0].to(v.dtype)), self._of_rows(v[0])
        if (fused := VARLEN_ATTENTION.on(q)) is not None and supports_heads(q, v):
            mixed = fused(q, k, v, *self._offsets, self._longest.shape[0], scale, window)
        elif torch.compiler.is_compiling():
            mixed = _opaque_attention(q, k, v, self._host_offsets, scale, window)
        else:
            mixed = _attend_in_turn(q, k, v, self._bounds, scale, window)
        return mixed.flatten(1)[None]  # type: ignore[no-any-return]

    def rows_of(self, q: Tensor, k: Tensor, v: Tensor) -> Iterator[tuple[Tensor, ...]]:
        """For another attention function: each row's part of tensors [tokens, heads, head width]."""
        queries, keys = np.diff(self._bounds).tolist()
        parts = (torch.split(self._of_rows(each), keys) for each in (k, v))
        return zip(torch.split(q, queries), *parts, strict=True)

    def _of_rows(self, x: Tensor) -> Tensor:
        return x if self._keys is None else gather(x, self._keys)


def gather(x: Tensor, indices: Tensor) -> Tensor:
    """`x[indices]`. Unlike that of `index_select`, the gradient of `embedding` adds in a fixed order."""
    return F.embedding(indices, x.flatten(1)).view(-1, *x.shape[1:])


def _attend_in_turn(
    q: Tensor, k: Tensor, v: Tensor, bounds: list[list[int]], scale: float | None, window: int | None
) -> Tensor:
    """One call for each run of rows with the same lengths. The tensors are [tokens, heads, head width]."""
    runs = [(len(list(rows)), *lengths) for lengths, rows in groupby(np.diff(bounds).T.tolist())]
    queries, keys = ([run[0] * run[axis] for run in runs] for axis in (1, 2))
    parts = zip(runs, torch.split(q, queries), torch.split(k, keys), torch.split(v, keys), strict=True)
    mixed = []
    for (rows, *_), *tensors in parts:
        q_rows, k_rows, v_rows = (torch.unflatten(each, 0, (rows, -1)) for each in tensors)
        mixed.append(attend(q_rows, k_rows, v_rows, scale, window).flatten(0, 1))
    return torch.cat(mixed).view(*q.shape[:2], -1)


# The compiler sees the loop over the rows as one operator, or else it would compile each set of lengths.
@torch.library.custom_op("heliotrope::attention", mutates_args=())
def _opaque_attention(
    q: Tensor, k: Tensor, v: Tensor, offsets: Tensor, scale: float | None, window: int | None
) -> Tensor:
    return _attend_in_turn(q, k, v, offsets.tolist(), scale, window)


@torch.library.custom_op("heliotrope::attention_backward", mutates_args=())
def _opaque_gradients(
    gradient: Tensor,
    q: Tensor,
    k: Tensor,
    v: Tensor,
    offsets: Tensor,
    scale: float | None,
    window: int | None,
) -> list[Tensor]:
    bounds = offsets.tolist()
    backward = torch.func.vjp(lambda *qkv: _attend_in_turn(*qkv, bounds, scale, window), q, k, v)[1]  # type: ignore[call-arg]
    return [each.contiguous() for each in backward(gradient)]


def _save_inputs(ctx: Any, inputs: tuple[Any, ...], output: Tensor) -> None:
    ctx.save_for_backward(*inputs[:4])
    ctx.options = inputs[4:]


_opaque_attention.register_fake(lambda q, _k, v, *_: q.new_empty((*q.shape[:2], v.shape[2])))
_opaque_gradients.register_fake(lambda _, *given: [each.new_empty(each.shape) for each in given[:3]])
_opaque_attention.register_autograd(
    lambda ctx, gradient: (*_opaque_gradients(gradient, *ctx.saved_tensors, *ctx.options), None, None, None),
    setup_context=_save_inputs,
)
