"""A CUDA device without hardware, on which tensors have shapes but no values (PyTorch's `FakeTensorMode`).

`install` changes PyTorch for the rest of the process, and must run before PyTorch is imported. It needs
Linux and a C++ compiler. Planning alone needs only `install_properties`, which may run later. The device is
an Ampere or later, whose attention kernels follow PyTorch's rules.
"""

from __future__ import annotations

import contextlib
import ctypes
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import Future
from functools import cache, partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

# Autograd asks the driver for the streams of every device for which this function is true.
_NO_ACCELERATOR = """
namespace c10 { enum class DeviceType : signed char; }
namespace at::accelerator { bool isAccelerator(c10::DeviceType) { return false; } }
"""


def install() -> Any:
    """Returns the mode within which CUDA tensors can be used."""
    assert "torch" not in sys.modules
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder) / "no_accelerator.so"
        command = ["c++", "-std=c++23", "-shared", "-fPIC", "-x", "c++", "-", "-o", str(library)]
        subprocess.run(command, input=_NO_ACCELERATOR, text=True, check=True)
        ctypes.CDLL(str(library), ctypes.RTLD_GLOBAL)

    import torch
    from torch._subclasses.fake_tensor import FakeTensor, FakeTensorMode
    from torch.utils.checkpoint import DefaultDeviceType

    from heliotrope.builtin import devices, kernel_choice
    from heliotrope.builtin.models import streamed, weights
    from heliotrope.builtin.models.nf4 import nf4_library

    # bitsandbytes inspects the real devices on import.
    library = nf4_library()
    library.get_4bit_type = cache(library.get_4bit_type)
    # With another backend registered, nothing takes CUDA for the current accelerator.
    torch.utils.backend_registration._setup_privateuseone_for_python_backend("unused")
    DefaultDeviceType.set_device_type("cpu")
    torch.autograd.set_multithreading_enabled(False)
    FakeTensorMode.avoid_device_init = True
    torch.cuda.amp.common.amp_definitely_not_available = lambda: False
    torch.cuda.get_device_capability = lambda *_: (8, 0)
    torch.cuda.is_bf16_supported = lambda *_, **__: True
    torch.optim.Optimizer._accelerator_graph_capture_health_check = lambda _: None
    on_cpu = torch.nn.functional.scaled_dot_product_attention
    torch.nn.functional.scaled_dot_product_attention = lambda q, *args, **kwargs: (
        _attention if q.is_cuda else on_cpu
    )(q, *args, **kwargs)
    torch.nn.Module.to = _moved(torch.nn.Module.to)
    install_properties()
    devices.release_cache = lambda _: None
    # A self-test needs values. `trace.Case` says which kernels are used.
    kernel_choice._tested = lambda trial, *_: trial.kernel.load()
    kernel_choice.is_worthwhile = lambda *_: False

    # Offloading pins memory only for a device module that is available.
    torch.traced = SimpleNamespace(is_available=lambda: True)
    torch.autograd.graph.save_on_cpu = partial(torch.autograd.graph.save_on_cpu, device_type="traced")

    # Files have no content, and copies happen at once.
    stream = SimpleNamespace(wait_event=id, synchronize=lambda: None, record_event=lambda: None)
    torch.cuda.current_stream = streamed._copy_stream = lambda _: stream
    torch.cuda.stream = contextlib.nullcontext
    streamed._host_buffer = lambda size_bytes, pinned: torch.empty(size_bytes, dtype=torch.uint8)
    streamed.ThreadPoolExecutor = lambda *_: SimpleNamespace(submit=_at_once)
    read_into, streamed.TensorFile.write = streamed.TensorFile.read_into, lambda *_: None
    # A model type is checked on a tiny copy with real values.
    streamed.TensorFile.read_into = lambda file, to, at: isinstance(to, FakeTensor) or read_into(file, to, at)
    weights._PIECE_WEIGHTS, weights._DISK_RESERVE_BYTES, weights._LOAD_THREADS = 2**26, -(2**50), 1
    return FakeTensorMode(allow_non_fake_inputs=True)


def install_properties() -> None:
    from heliotrope.builtin import devices

    devices._properties = lambda _: SimpleNamespace(major=8, name="the traced GPU")


def _at_once(function: Callable[..., None], *arguments: Any) -> Future[None]:
    done: Future[None] = Future()
    done.set_result(function(*arguments))
    return done


def _moved(real: Callable[..., Any]) -> Callable[..., Any]:
    """`Module.to` cannot swap fake parameters. Those are created on their device, so only buffers move."""

    def to(model: Any, *args: Any, **kwargs: Any) -> Any:
        if not args or getattr(args[0], "type", None) != "cuda":
            return real(model, *args, **kwargs)
        for module in model.modules():
            for name, buffer in list(module.named_buffers(recurse=False)):
                setattr(module, name, buffer.to(args[0]))
        return model

    return to


def _attention(q, k, v, attn_mask=None, dropout_p=0.0, is_causal=False, scale=None, enable_gqa=False):
    """The kernel that `aten/src/ATen/native/transformers/cuda/sdp_utils.cpp` would select."""
    import torch

    aten = torch.ops.aten
    if torch.is_autocast_enabled("cuda"):
        q, k, v = (each.to(torch.get_autocast_dtype("cuda")) for each in (q, k, v))
    if attn_mask is not None and attn_mask.dtype == torch.bool:
        attn_mask = torch.where(attn_mask, q.new_zeros(()), q.new_full((), -torch.inf))
    if attn_mask is None and q.dtype != torch.float32 and q.shape[-1] <= 256:
        return aten._scaled_dot_product_flash_attention(q, k, v, dropout_p, is_causal, scale=scale)[0]
    if q.shape[1] == k.shape[1]:
        bias = None if attn_mask is None else attn_mask.to(q.dtype).expand(*q.shape[:3], -1)
        efficient = aten._scaled_dot_product_efficient_attention
        return efficient(q, k, v, bias, True, dropout_p, is_causal, scale=scale)[0]
    plain = aten._scaled_dot_product_attention_math
    return plain(q, k, v, attn_mask, dropout_p, is_causal, scale=scale, enable_gqa=enable_gqa)[0]
