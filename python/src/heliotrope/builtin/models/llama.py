"""Llama (Touvron et al., arXiv 2302.13971), Llama 3 and SmolLM2, in the layout of `LlamaForCausalLM`."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.decoder import DecoderConfig, read_decoder
from heliotrope.builtin.models.rope import plain_rope


def fresh_llama(model: Mapping[str, Any], vocabulary: int) -> DecoderConfig:
    """Config for training from scratch, with the defaults of `src/ml/layout/layout.ts`."""
    width, heads = model.get("width", 128), model.get("heads", 4)
    return DecoderConfig(
        vocabulary=vocabulary,
        width=width,
        layers=model.get("layers", 4),
        heads=heads,
        key_value_heads=model.get("keyValueHeads", heads),
        head_width=width // heads,
        # The same parameter count as a plain MLP of size 4 · width.
        hidden_width=model.get("hiddenWidth", math.ceil(8 * width / 3 / 32) * 32),
        tied=model.get("tied", True),
        rope=plain_rope(model.get("ropeTheta", 10_000), width // heads),
        norm_epsilon=model.get("normEpsilon", 1e-5),
    )


def read_llama(config: BaseConfig, context: int) -> DecoderConfig:
    config.expect("rope_interleaved", False)
    biased = config.take("attention_bias", False)
    return read_decoder(
        config, attention_bias="all" if biased else "none", mlp_bias=config.take("mlp_bias", False)
    )
