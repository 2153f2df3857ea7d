"""Qwen2 and Qwen2.5 (arXiv 2412.15115): Llama with q, k and v biases, in the layout of `Qwen2ForCausalLM`."""

from __future__ import annotations

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.decoder import DecoderConfig, read_decoder


def read_qwen2(config: BaseConfig, context: int) -> DecoderConfig:
    read = read_decoder(config, key_value_heads=32, attention_bias="inputs")
    check_window(config, read.layers, context)
    return read


def check_window(config: BaseConfig, layers: int, context: int) -> None:
    """Reject a context longer than the sliding window, because only full attention is implemented."""
    window, full = config.take("sliding_window", 4096), config.take("max_window_layers", 28)
    is_used, types = config.take("use_sliding_window", False), config.take("layer_types")
    some = full < layers if types is None else "sliding_attention" in types
    if is_used and some and context > window:
        raise config.foreign("sliding_window", window)
