"""Mistral 7B (Jiang et al., arXiv 2310.06825) and Nemo: Llama with a sliding window, in the layout of
`MistralForCausalLM`.
"""

from __future__ import annotations

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.decoder import DecoderConfig, read_decoder


def read_mistral(config: BaseConfig, context: int) -> DecoderConfig:
    # Sliding-window attention is not implemented. It equals full attention while the context fits the window.
    window = config.take("sliding_window", context)
    if context > window:
        raise config.foreign("sliding_window", window)
    return read_decoder(config, key_value_heads=8)
