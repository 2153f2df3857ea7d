"""Linear attention by flash-linear-attention: Gated DeltaNet (arXiv 2412.06464), as in Qwen3.5, and Kimi
Delta Attention (arXiv 2510.26692).

`transformers` would use the package untested and in float32 too, so `load_library` hides it.
"""

from __future__ import annotations

import importlib
import inspect
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.kernels.kernel import TIMED_TOKENS, Function, Kernel, Trial


def _load(module: str, name: str) -> Function:
    is_hidden = sys.modules.get("fla", True) is None
    if is_hidden:
        del sys.modules["fla"]
    try:
        function: Function = getattr(importlib.import_module(module), name)
        _shorten_tuning()
        return function
    finally:
        if is_hidden:
            sys.modules.setdefault("fla", None)  # type: ignore[arg-type]


def _shorten_tuning() -> None:
    """Triton compiles every configuration of a kernel before it picks one, and each can take ten seconds."""
    from triton.runtime import Autotuner, KernelInterface

    modules = [each for name, each in sys.modules.copy().items() if name.startswith("fla.") and each]
    for kernel in (each for module in modules for each in vars(module).values()):
        # Decorators wrap each other.
        while isinstance(kernel, KernelInterface):
            if isinstance(kernel, Autotuner) and "prune_configs" not in vars(kernel):
                kernel.prune_configs = partial(_one_per_tile_size, kernel.prune_configs)
            kernel = getattr(kernel, "fn", None)


def _one_per_tile_size(permitted: Callable[[Any], list[Any]], arguments: Any) -> list[Any]:
    """Prefers Triton's default of four warps, and the fewest stages, which need the least shared memory."""
    best: dict[str, Any] = {}
    for config in sorted(permitted(arguments), key=lambda each: (abs(each.num_warps - 4), each.num_stages)):
        best.setdefault(repr(config.kwargs), config)
    return list(best.values())


GATED_DELTA_RULE = Kernel(
    "flash-linear-attention", partial(_load, "fla.ops.gated_delta_rule", "chunk_gated_delta_rule")
)
KIMI_DELTA_RULE = Kernel("flash-linear-attention", partial(_load, "fla.ops.kda", "chunk_kda"))
# The reference functions in the model files of `transformers`.
_KERNELS = {"torch_chunk_gated_delta_rule": GATED_DELTA_RULE, "chunk_kimi_delta_attention": KIMI_DELTA_RULE}


def _delta_rule(kernel: Kernel, reference: Callable[..., Any], *tensors: Tensor, **options: Any) -> Any:
    """`tensors` are the query, key and value, each [batch, length, heads, head width]."""
    fused = kernel.on(tensors[0])
    has_state = options.get("output_final_state") or any(
        options.get(name) is not None for name in ("initial_state", "cu_seqlens")
    )
    if fused is None or has_state or len(tensors) != 3:
        return reference(*tensors, **options)
    dtype = torch.get_autocast_dtype(tensors[0].device.type)
    return fused(
        *(each.to(dtype) for each in tensors),
        g=options["g"],
        beta=options["beta"],
        use_qk_l2norm_in_kernel=options.get("use_qk_l2norm_in_kernel", False),
    )


def delta_rule_trial(module: nn.Module) -> Trial | None:
    """If `module` is a layer of linear attention, let its model file use the kernel whenever that is on."""
    source = vars(sys.modules[type(module).__module__])
    name = next((each for each in _KERNELS if each in source), None)
    sizes = vars(module)
    keys = (
        ("num_v_heads", "head_k_dim", "head_v_dim")
        if "num_v_heads" in sizes
        else ("num_heads", *["head_dim"] * 2)
    )
    is_linear = "conv_kernel_size" in sizes
    if name is None or not is_linear or not all(key in sizes for key in keys):
        return None
    kernel, (heads, key_width, value_width) = _KERNELS[name], (sizes[key] for key in keys)
    if not isinstance(source[name], partial):
        source[name] = partial(_delta_rule, kernel, inspect.unwrap(source[name]))

    def compute(query: Tensor, key: Tensor, value: Tensor, beta: Tensor, decay: Tensor) -> Tensor:
        return source[name](query, key, value, g=decay, beta=beta, use_qk_l2norm_in_kernel=True)[0]  # type: ignore[no-any-return]

    def example(tokens: int = 160) -> list[Tensor]:
        # Two chunks and a part of a third. Kimi's decay has a value per channel.
        rows = (1, tokens, heads)
        decay = torch.randn(*rows, key_width) if kernel is KIMI_DELTA_RULE else torch.randn(rows)
        tensors = [torch.randn(*rows, width) for width in (key_width, key_width, value_width)]
        return [*tensors, torch.rand(rows), F.logsigmoid(decay + 3)]

    # Kimi's reference keeps a square matrix per chunk and channel, which takes gigabytes for a long row.
    timed_tokens = TIMED_TOKENS // 8 if kernel is KIMI_DELTA_RULE else TIMED_TOKENS
    return Trial(kernel, compute, example, 4, lambda: example(timed_tokens))
