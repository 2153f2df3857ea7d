"""Remembers the shape of each operator's result, at a fraction of the cost of `FakeTensorMode`'s own cache.

Experts and chunks of attention repeat the same few operators many thousands of times. PyTorch computes the
first call of each, and all calls whose result is not a single tensor.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any

import torch
from torch import Tensor
from torch._subclasses.fake_tensor import FakeTensor

_META = torch.device("meta")
# For each call: the function of its arguments that repeats its result, or None if only PyTorch can.
_repeats: dict[Hashable, Callable[[Any], Tensor] | None] = {}


class _UncacheableError(Exception):
    pass


def call(operator: Any, args: Any, kwargs: dict[str, Any]) -> Any:
    try:
        key = operator, _key(args), tuple(kwargs), _key(kwargs.values())
        repeat = _repeats[key]
    except _UncacheableError, TypeError:
        repeat = None
    except KeyError:
        result = operator(*args, **kwargs)
        _repeats[key] = _repeat_of(operator, args, result)
        return result
    return operator(*args, **kwargs) if repeat is None else repeat(args)


def _key(values: Any) -> Hashable:
    key: list[Hashable] = []
    for each in values:
        if isinstance(each, Tensor):
            if type(each) is not FakeTensor or each.constant is not None:
                raise _UncacheableError
            key.append((each.shape, each.stride(), each.dtype, each.fake_device))
        else:
            key.append(_key(each) if isinstance(each, list | tuple) else (type(each), each))
    return tuple(key)


def _repeat_of(operator: Any, args: Any, result: Any) -> Callable[[Any], Tensor] | None:
    if type(result) is not FakeTensor or result.constant is not None or result.layout != torch.strided:
        return None
    if operator._schema.is_mutable:
        keeps_shape = result is args[0] and torch.Tag.inplace_view not in operator.tags
        return (lambda args: args[0]) if keeps_shape else None
    shape, stride, dtype, attributes = result.shape, result.stride(), result.dtype, dict(vars(result))
    device, storage = result.fake_device, result.untyped_storage()
    is_view = bool(args) and isinstance(args[0], Tensor) and args[0].untyped_storage() is storage
    if is_view and (dtype != args[0].dtype or operator is torch.ops.aten.as_strided.default):
        return None
    offset = result.storage_offset() - (args[0].storage_offset() if is_view else 0)

    def repeat(args: Any) -> Tensor:
        with torch._C._DisableTorchDispatch():
            meta = torch.empty_strided(shape, stride, dtype=dtype, device=_META)
            if is_view:
                meta.set_(args[0].untyped_storage(), args[0].storage_offset() + offset, shape, stride)
            fake = Tensor._make_subclass(
                FakeTensor, meta, False, dispatch_device=True, device_for_backend_keys=device
            )
        vars(fake).update(attributes)
        return fake

    with torch._C._DisableTorchDispatch():
        own_bytes = torch.empty_strided(shape, stride, dtype=dtype, device=_META).untyped_storage().nbytes()
    return repeat if is_view or (offset == 0 and own_bytes == storage.nbytes()) else None
