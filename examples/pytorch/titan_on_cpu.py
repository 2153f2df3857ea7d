"""Lets torchtitan, which expects a GPU, run on CPU ranks. Import it before torchtitan's other modules.

It replaces the device's memory statistics and the attention kernel. The trainer and its parallelisms are real.
"""

from dataclasses import dataclass
from types import SimpleNamespace

import torch
from torch.distributed.fsdp import FSDPModule
from torchtitan.tools import utils

IS_NEEDED = not torch.accelerator.is_available()

if IS_NEEDED:
    utils.device_type = "cpu"
    utils.device_module = SimpleNamespace(
        **dict.fromkeys(
            ("set_device", "synchronize", "empty_cache", "reset_peak_memory_stats"), lambda *_: None
        ),
        current_device=lambda: 0,
        device_count=lambda: 1,
        get_device_name=lambda _: "CPU",
        get_device_properties=lambda _: SimpleNamespace(total_memory=2**30),
        memory_stats=lambda _: {},
    )
    utils.get_local_device = lambda: torch.device("cpu")
    set_divide_factor = FSDPModule.set_gradient_divide_factor

    def set_divide_factor_for_gloo(module: FSDPModule, factor: float) -> None:
        """Only NCCL can scale gradients while it reduces them."""
        set_divide_factor(module, factor)
        module.set_force_sum_reduction_for_comms(True)

    FSDPModule.set_gradient_divide_factor = set_divide_factor_for_gloo

from torchtitan.models.common.attention import InnerAttention  # noqa: E402


class CpuAttention(InnerAttention):
    """Causal attention within each document of a packed batch."""

    @dataclass(kw_only=True, slots=True)
    class Config(InnerAttention.Config):
        def build_attention_metadata(self, positions: torch.Tensor, **_: object) -> torch.Tensor:
            documents = (positions == 0).cumsum(0)
            return (documents[:, None] == documents).tril()

    def __init__(self, config: Config) -> None:
        super().__init__()

    def forward(self, q_THK, k_THK, v_THV, *, attention_metadata, scale=None, enable_gqa=False):  # noqa: N803
        q, k, v = (each.transpose(0, 1) for each in (q_THK, k_THK, v_THV))
        return torch.nn.functional.scaled_dot_product_attention(
            q, k, v, attention_metadata, scale=scale, enable_gqa=enable_gqa
        ).transpose(0, 1)
