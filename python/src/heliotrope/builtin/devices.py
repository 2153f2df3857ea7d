"""The differences between PyTorch's devices: selection, precision, free memory, compilers and collectives.

ROCm builds of PyTorch call AMD GPUs `cuda`. Only the CPU's and NVIDIA's branches have run on real hardware.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Literal

import torch
import torch.distributed as dist

from heliotrope import _platform, _toolchain
from heliotrope.errors import HelioError

# Precision of matrix products. Parameters, gradients and optimizer state are always float32.
Precision = Literal["float32", "tf32", "bfloat16", "float16"]
HALF_TYPES: dict[str, torch.dtype] = {"float16": torch.float16, "bfloat16": torch.bfloat16}

# How long the ranks wait for a stalled rank, for example for a download on rank 0.
RANK_TIMEOUT_S = 1800.0

# AMD architectures with bfloat16 matrix instructions: CDNA, and RDNA 3 and later.
_AMD_BFLOAT16 = ("gfx908", "gfx90a", "gfx94", "gfx95", "gfx11", "gfx12")
# Speedup of a matrix product from which a 16-bit type outweighs the cost of its conversions.
_MIN_SPEEDUP = 1.3
# The CPU, MPS and some GPU libraries report a failed allocation as a plain RuntimeError.
_OUT_OF_MEMORY = ("out of memory", "DefaultCPUAllocator", "_ALLOC_FAILED", "OUT_OF_DEVICE_MEMORY")


def select_device(name: str | None) -> torch.device:
    """Make `name` (`cpu`, `cuda`, `cuda:1`, `xpu`, `mps`) the current device. None selects a GPU if any.

    Without an index, each rank under torchrun takes the GPU of its LOCAL_RANK.

    :raises HelioError: HELIO-2003 if the device does not exist
    """
    available: dict[str, Callable[[], bool]] = {
        "cuda": torch.cuda.is_available,
        "xpu": torch.xpu.is_available,
        "mps": torch.backends.mps.is_available,
        "cpu": lambda: True,
    }
    kind, _, number = (name or next(kind for kind, exists in available.items() if exists())).partition(":")
    if kind not in available or not available[kind]():
        raise HelioError(
            "HELIO-2003",
            f"PyTorch sees no {kind} device on this machine.",
            f"Install a matching driver and PyTorch build (this is {torch.__version__}), or pass --device "
            "cpu.",
            subcode="engine-unavailable",
        )
    if kind == "mps" and "PYTORCH_MPS_HIGH_WATERMARK_RATIO" not in os.environ:
        # By default an allocation fails only at 1.7 times Metal's recommended size, long after macOS swaps.
        torch.mps.set_per_process_memory_fraction(1.0)
    if kind not in ("cuda", "xpu"):
        return torch.device(kind)
    module = torch.get_device_module(kind)
    index = int(number or os.environ.get("LOCAL_RANK", "0"))
    if index >= module.device_count():
        raise HelioError(
            "HELIO-2003",
            f"There is no device {kind}:{index}; PyTorch sees {module.device_count()}.",
            "Choose a lower index, and start at most one rank per GPU.",
        )
    module.set_device(index)
    # See `attention_shapes`.
    torch.backends.cuda.enable_cudnn_sdp(False)
    _toolchain.keep_compiled_kernels()
    if kind == "cuda" and _platform.IS_WINDOWS:
        # NVIDIA's Windows driver spills into system memory, which is very slow, instead of failing.
        free, total = module.mem_get_info(index)
        module.set_per_process_memory_fraction(free / total, index)
    return torch.device(kind, index)


def join_ranks(device: torch.device, rendezvous: Path | None = None) -> dist.ProcessGroup | None:
    """Join torchrun's process group. Returns None if this is the only rank.

    :param rendezvous: a file through which the ranks meet, instead of torchrun's TCP store
    """
    if not dist.is_available():
        return None
    if int(os.environ.get("WORLD_SIZE", "1")) > 1 and not dist.is_initialized():
        # Windows builds have no NCCL.
        backend = {"cuda": "nccl", "xpu": "xccl"}.get(device.type, "gloo")
        ranks = int(os.environ["WORLD_SIZE"])
        store = None if rendezvous is None else dist.FileStore(str(rendezvous), ranks)  # type: ignore[attr-defined]
        dist.init_process_group(
            backend if dist.is_backend_available(backend) else "gloo",
            timeout=timedelta(seconds=RANK_TIMEOUT_S),
            store=store,
            rank=int(os.environ["RANK"]),
            world_size=ranks,
        )
    return dist.group.WORLD if dist.is_initialized() and dist.get_world_size() > 1 else None


def device_name(device: torch.device) -> str:
    if device.type in ("cuda", "xpu"):
        return str(_properties(device).name)
    return "the Apple GPU" if device.type == "mps" else "the CPU"


def has_fast_bfloat16(device: torch.device) -> bool:
    """Whether the hardware multiplies bfloat16. PyTorch's `is_bf16_supported` also accepts emulation."""
    match device.type:
        case "cuda" if torch.version.hip:
            return bool(_properties(device).gcnArchName.startswith(_AMD_BFLOAT16))
        case "cuda":
            return bool(_properties(device).major >= 8)
        case "xpu":
            return bool(_properties(device).has_subgroup_matrix_multiply_accumulate)
        case "cpu" if not torch.cpu._is_avx512_bf16_supported():
            return False
        case _:
            # Apple GPUs and these CPUs accept bfloat16, but the gain depends on the generation.
            try:
                return _product_s(device, torch.float32) > _MIN_SPEEDUP * _product_s(device, torch.bfloat16)
            except RuntimeError, TypeError:
                # macOS 13 has no bfloat16.
                return False


def has_fast_float16(device: torch.device) -> bool:
    """Whether the device is a Volta or Turing GPU with tensor cores, which multiply only float16."""
    if device.type != "cuda" or torch.version.hip or _properties(device).major != 7:
        return False
    # The GTX 16 series has the same compute capability, but no tensor cores.
    return _product_s(device, torch.float32) > _MIN_SPEEDUP * _product_s(device, torch.float16)


def has_tf32(device: torch.device) -> bool:
    """Whether float32 products can run on tensor cores, with 10 bits of mantissa."""
    if device.type != "cuda":
        return False
    if torch.version.hip:
        return bool(_properties(device).gcnArchName.startswith(("gfx94", "gfx95")))
    return bool(_properties(device).major >= 8)


def has_fused_attention(device: torch.device) -> bool:
    """Whether attention avoids storing all scores. PyTorch has no such kernel for many Radeons."""
    if device.type != "cuda" or not torch.version.hip:
        return True
    return _can_fuse_attention(device)


def _can_fuse_attention(device: torch.device) -> bool:
    dtype = torch.bfloat16 if has_fast_bfloat16(device) else torch.float32
    heads, cuda = (
        torch.zeros((1, 1, 64, 64), dtype=dtype, device=device, requires_grad=True),
        torch.backends.cuda,
    )
    # No mask, no dropout, causal, no grouped queries.
    call = cuda.SDPAParams(heads, heads, heads, None, 0.0, True, False)
    return cuda.can_use_flash_attention(call) or cuda.can_use_efficient_attention(call)


def has_varlen_attention(device: torch.device) -> bool:
    """Whether FlashAttention runs here. The Windows builds lack it, as do the GPUs before Ampere."""
    is_built = device.type == "cuda" and torch.backends.cuda.is_flash_attention_available()
    return is_built and has_fast_bfloat16(device)


def has_fused_adamw(device: torch.device) -> bool:
    """The fused kernel computes in float64, which Intel's Arc A-series lacks."""
    return device.type != "xpu" or bool(_properties(device).has_fp64)


def has_gpu_compiler(device: torch.device) -> bool:
    """Whether Triton, which `torch.compile` needs on a GPU, is installed and supports the device."""
    if device.type not in ("cuda", "xpu") or find_spec("triton") is None:
        return False
    return device.type == "xpu" or bool(_properties(device).major >= 7)


@contextmanager
def tf32(is_allowed: bool) -> Iterator[None]:
    """Allow or forbid TF32 in matrix products and convolutions. By default cuDNN uses it and cuBLAS not."""
    matmul, cudnn = torch.backends.cuda.matmul, torch.backends.cudnn
    before = matmul.allow_tf32, cudnn.allow_tf32
    matmul.allow_tf32 = cudnn.allow_tf32 = is_allowed
    try:
        yield
    finally:
        matmul.allow_tf32, cudnn.allow_tf32 = before


@contextmanager
def attention_shapes(*, are_fixed: bool) -> Iterator[None]:
    """Allow cuDNN's attention only for fixed shapes.

    PyTorch prefers it on Hopper and Blackwell. It plans each new shape for up to a second, and keeps
    megabytes of host memory for each plan.
    """
    before = torch.backends.cuda.cudnn_sdp_enabled()  # type: ignore[no-untyped-call]
    torch.backends.cuda.enable_cudnn_sdp(are_fixed)
    try:
        yield
    finally:
        torch.backends.cuda.enable_cudnn_sdp(before)


def free_bytes(device: torch.device) -> int:
    """Memory that this process can still allocate on the device. Ranks on one CPU get equal shares."""
    if device.type == "cpu":
        return _platform.host_memory().available_bytes // int(os.environ.get("LOCAL_WORLD_SIZE", "1"))
    release_cache(device)
    if device.type == "mps":
        # Metal's figures ignore other programs, which share the same memory.
        own_bytes = torch.mps.recommended_max_memory() - torch.mps.driver_allocated_memory()
        return max(0, min(own_bytes, _platform.host_memory().available_bytes))
    module = torch.get_device_module(device)
    try:
        return int(module.mem_get_info(device)[0])
    except RuntimeError:
        # Some Intel drivers do not report free memory.
        return int(_properties(device).total_memory - module.memory_reserved(device))


def total_bytes(device: torch.device) -> int:
    """Memory that this process could allocate on the device if no other program ran."""
    if device.type == "cpu":
        return _platform.host_memory().limit_bytes
    if device.type == "mps":
        return torch.mps.recommended_max_memory()
    return int(_properties(device).total_memory)


def release_cache(device: torch.device) -> None:
    """Return the allocator's unused blocks to the driver."""
    if device.type != "cpu":
        torch.get_device_module(device).empty_cache()


def is_out_of_memory(error: BaseException) -> bool:
    if isinstance(error, torch.OutOfMemoryError | MemoryError):
        return True
    return isinstance(error, RuntimeError) and any(text in str(error) for text in _OUT_OF_MEMORY)


def _properties(device: torch.device) -> Any:
    return torch.get_device_module(device).get_device_properties(device)


def _product_s(device: torch.device, dtype: torch.dtype) -> float:
    """The shortest of five timings of a matrix product."""
    matrix = torch.ones((1024 if device.type == "cpu" else 2048,) * 2, dtype=dtype, device=device)
    shortest_s = math.inf
    for _ in range(5):
        started_s = time.perf_counter()
        # Reading an element waits for the device.
        (matrix @ matrix)[0, 0].item()
        shortest_s = min(shortest_s, time.perf_counter() - started_s)
    return shortest_s
