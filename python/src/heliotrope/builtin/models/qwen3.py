"""Qwen3 (arXiv 2505.09388): explicit head size and QK norm, in the layout of `Qwen3ForCausalLM`."""

from __future__ import annotations

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.decoder import DecoderConfig, read_decoder
from heliotrope.builtin.models.qwen2 import check_window


def read_qwen3(config: BaseConfig, context: int) -> DecoderConfig:
    read = read_decoder(
        config,
        key_value_heads=32,
        head_width=128,
        attention_bias="all" if config.take("attention_bias", False) else "none",
        query_key_norm=True,
    )
    check_window(config, read.layers, context)
    return read
