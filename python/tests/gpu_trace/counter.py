"""Counts what PyTorch's operators would do on the fake GPU.

Memory is that of live tensors, without fragmentation and the workspaces of kernels. Traffic assumes that an
operator reads each input and writes each output once, and leaves out matrix products and attention. Values
that the host reads are invented: tokens go to all experts in equal shares.
"""

from __future__ import annotations

import weakref
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor
from torch._subclasses.fake_tensor import FakeTensor
from torch.utils._python_dispatch import TorchDispatchMode

from tests.gpu_trace import shape_cache

aten = torch.ops.aten
_PRODUCTS = ("mm", "addmm", "addmm_", "bmm", "baddbmm", "_grouped_mm", "convolution", "convolution_backward")
# These touch only as much of their first argument as they return, or as their last argument holds.
_GATHERS = ("index", "index_select", "gather", "embedding")
_SCATTERS = ("index_add_", "index_put_", "scatter_", "scatter_add_")
# These do not read their first argument.
_OVERWRITES = ("copy_", "zero_", "fill_", "zeros_like", "ones_like", "new_zeros", "new_ones", "new_full")


def _on_gpu(values: Any) -> list[Tensor]:
    if isinstance(values, list | tuple):
        return [each for value in values for each in _on_gpu(value)]
    return [values] if isinstance(values, FakeTensor) and values.fake_device.type == "cuda" else []


class OperatorCounter(TorchDispatchMode):
    def __init__(self) -> None:
        super().__init__()
        self._live: set[int] = set()
        self.used_bytes = 0
        # An allocation beyond this fails.
        self.limit_bytes = float("inf")
        self._routed_tokens = 0
        self.restart()

    def restart(self) -> None:
        self.peak_bytes, self.operators, self.syncs, self.copied_bytes = self.used_bytes, 0, 0, 0
        self.traffic_bytes: Counter[str] = Counter()

    @contextmanager
    def counting(self) -> Iterator[None]:
        real, FakeTensor.tolist = FakeTensor.tolist, lambda tensor: self._read_list(tensor)
        try:
            with self:
                yield
        finally:
            FakeTensor.tolist = real

    def _read_list(self, tensor: Tensor) -> list[float]:
        self.syncs += tensor.is_cuda
        if tensor.is_floating_point():
            return [1.0] * len(tensor)
        return [(self._routed_tokens + expert) // len(tensor) for expert in range(len(tensor))]

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        """Nothing is compiled here, and the wrapper that hides a mode from the compiler is slow."""
        return False

    def __torch_dispatch__(self, operator: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if operator is torch.ops.prim.device.default:
            return args[0].fake_device
        if operator is aten._local_scalar_dense.default:
            self.syncs += args[0].is_cuda
            return {torch.bool: True}.get(args[0].dtype, 1.0 if args[0].is_floating_point() else 0)
        kwargs = kwargs or {}
        result = shape_cache.call(operator, args, kwargs)
        name = operator.overloadpacket.__name__
        if operator.is_view or name == "_unsafe_view":
            return result
        if name == "searchsorted":
            self._routed_tokens = args[0].numel()
        inputs, outputs = _on_gpu(args), _on_gpu(result)
        self._allocate(outputs)
        if name in ("_to_copy", "copy_") and len(inputs) + len(outputs) == (
            1 if name == "_to_copy" else 1 + bool(outputs)
        ):
            self.copied_bytes += result.nbytes
            self.syncs += not (outputs or kwargs.get("non_blocking") or args[2:] == (True,))
        elif outputs and "empty" not in name:
            self.operators += 1
            if name not in _PRODUCTS and "attention" not in name:
                self.traffic_bytes[name] += _traffic_bytes(name, inputs, outputs)
        return result

    def _allocate(self, tensors: list[Tensor]) -> None:
        for storage in (tensor.untyped_storage() for tensor in tensors):
            if id(storage) not in self._live:
                self._live.add(id(storage))
                self.used_bytes += storage.nbytes()
                weakref.finalize(storage, self._free, id(storage), storage.nbytes())
                if self.used_bytes > self.limit_bytes:
                    raise torch.OutOfMemoryError("The traced GPU is out of memory.")
        self.peak_bytes = max(self.peak_bytes, self.used_bytes)

    def _free(self, key: int, size_bytes: int) -> None:
        self._live.remove(key)
        self.used_bytes -= size_bytes


def _traffic_bytes(name: str, inputs: list[Tensor], outputs: list[Tensor]) -> int:
    if name in _GATHERS:
        inputs = outputs
    elif name in _SCATTERS:
        inputs = outputs = inputs[-1:]
    elif name in _OVERWRITES:
        inputs = inputs[1:]
    # A broadcast input is read once.
    return sum(min(each.nbytes, each.untyped_storage().nbytes()) for each in inputs + outputs)
