"""The Llama-style decoder (Touvron et al., arXiv 2302.13971): RMSNorm, RoPE, SwiGLU, grouped-query attention.

Parameter names and layout match `LlamaForCausalLM`. Each family's file sets the options.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.language_model import Blocks, Context, LanguageModel
from heliotrope.builtin.models.layers import Dense, Dropout, Embedding, RmsNorm, attend, drop
from heliotrope.builtin.models.projections import project
from heliotrope.builtin.models.rope import Rope, read_rope, rotate


@dataclass(frozen=True)
class DecoderConfig:
    vocabulary: int
    width: int
    layers: int
    heads: int
    # Each is shared by several query heads.
    key_value_heads: int
    head_width: int
    # Intermediate size of the SwiGLU MLP.
    hidden_width: int
    # Whether the output layer shares its weights with the embedding.
    tied: bool
    rope: Rope
    norm_epsilon: float
    # Which attention projections have a bias: none, q/k/v, or all four.
    attention_bias: Literal["none", "inputs", "all"] = "none"
    mlp_bias: bool = False
    # Whether q and k are normalized per head.
    query_key_norm: bool = False


class Decoder(LanguageModel):
    # All attention and MLP projections.
    lora_targets = ("q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj")

    def __init__(self, config: DecoderConfig, context: int, *, recompute: bool = False) -> None:
        super().__init__()
        self.model = _Stack(config, context, recompute)
        self.lm_head = None if config.tied else Embedding(config.vocabulary, config.width)
        self.dropout_widths = [config.width] * (1 + 2 * config.layers)
        # Two norms keep three tensors each; attention keeps q, k, v and its output; the MLP keeps four.
        queries = config.heads * config.head_width
        normed = 2 * (config.heads + config.key_value_heads) * config.head_width * config.query_key_norm
        self.saved_per_token = 6 * config.width + 4 * queries + normed + 4 * config.hidden_width
        self.fused_heads = config.heads
        self.attention_shape = (config.heads, config.key_value_heads, config.head_width)

    @property
    def blocks(self) -> Blocks:
        return self.model.layers

    @property
    def head(self) -> Embedding:
        return self.lm_head or self.model.embed_tokens

    def hidden(self, tokens: Tensor, dropout: Dropout | None = None, cache: Context | None = None) -> Tensor:
        return self.model(tokens, dropout, cache)  # type: ignore[no-any-return]


class _Stack(nn.Module):
    cos: Tensor
    sin: Tensor

    def __init__(self, config: DecoderConfig, context: int, recompute: bool) -> None:
        super().__init__()
        self.embed_tokens = Embedding(config.vocabulary, config.width)
        self.layers = Blocks((_Block(config) for _ in range(config.layers)), recompute=recompute)
        self.norm = RmsNorm(config.width, config.norm_epsilon)
        cos, sin = config.rope.tables(context)
        self.register_buffer("cos", cos, persistent=False)
        self.register_buffer("sin", sin, persistent=False)

    def forward(self, tokens: Tensor, dropout: Dropout | None, cache: Context | None) -> Tensor:
        x = drop(self.embed_tokens(tokens), dropout, 0)
        positions = slice(tokens.shape[1]) if cache is None else cache.positions
        x = self.layers(x, dropout, self.cos[positions], self.sin[positions], cache)
        return self.norm(x)  # type: ignore[no-any-return]


class _Block(nn.Module):
    def __init__(self, config: DecoderConfig) -> None:
        super().__init__()
        self.input_layernorm = RmsNorm(config.width, config.norm_epsilon)
        self.self_attn = _Attention(config)
        self.post_attention_layernorm = RmsNorm(config.width, config.norm_epsilon)
        self.mlp = _Mlp(config)

    def forward(
        self, x: Tensor, dropout: Dropout | None, cos: Tensor, sin: Tensor, cache: Context | None
    ) -> Tensor:
        x = x + drop(self.self_attn(self.input_layernorm(x), cos, sin, cache), dropout, 0)
        return x + drop(self.mlp(self.post_attention_layernorm(x)), dropout, 1)


class _Attention(nn.Module):
    joined_layers = ("q_proj", "k_proj", "v_proj")

    def __init__(self, config: DecoderConfig) -> None:
        super().__init__()
        self.head_width = config.head_width
        width, inputs = config.width, config.attention_bias != "none"
        queries, keys = config.heads * config.head_width, config.key_value_heads * config.head_width
        self.q_proj = Dense(width, queries, bias=inputs)
        self.k_proj = Dense(width, keys, bias=inputs)
        self.v_proj = Dense(width, keys, bias=inputs)
        self.o_proj = Dense(queries, width, bias=config.attention_bias == "all")
        normed = config.query_key_norm
        self.q_norm = RmsNorm(config.head_width, config.norm_epsilon) if normed else nn.Identity()
        self.k_norm = RmsNorm(config.head_width, config.norm_epsilon) if normed else nn.Identity()

    def forward(self, x: Tensor, cos: Tensor, sin: Tensor, cache: Context | None) -> Tensor:
        q, k, v = (
            each.view(*x.shape[:2], -1, self.head_width)
            for each in project(x, self.q_proj, self.k_proj, self.v_proj)
        )
        rotated = rotate(self.q_norm(q), cos, sin, v.dtype), rotate(self.k_norm(k), cos, sin, v.dtype)
        return self.o_proj((attend if cache is None else cache.attend)(*rotated, v))  # type: ignore[no-any-return]


class _Mlp(nn.Module):
    joined_layers = ("gate_proj", "up_proj")

    def __init__(self, config: DecoderConfig) -> None:
        super().__init__()
        width, hidden, bias = config.width, config.hidden_width, config.mlp_bias
        self.gate_proj = Dense(width, hidden, bias=bias)
        self.up_proj = Dense(width, hidden, bias=bias)
        self.down_proj = Dense(hidden, width, bias=bias)

    def forward(self, x: Tensor) -> Tensor:
        gate, up = project(x, self.gate_proj, self.up_proj)
        return self.down_proj(F.silu(gate) * up)  # type: ignore[no-any-return]


def read_decoder(
    config: BaseConfig,
    *,
    key_value_heads: int | None = None,
    head_width: int | None = None,
    attention_bias: Literal["none", "inputs", "all"] = "none",
    mlp_bias: bool = False,
    query_key_norm: bool = False,
) -> DecoderConfig:
    """Read the keys that all families share. The arguments are the family's options and defaults."""
    config.expect("hidden_act", "silu", "swish")
    for key in ("is_encoder_decoder", "add_cross_attention"):
        config.expect(key, False)
    config.expect("cross_attention_hidden_size")
    config.take("attention_dropout")
    width, heads = config.take("hidden_size"), config.take("num_attention_heads")
    own_width = config.take("head_dim", head_width or width // heads)
    return DecoderConfig(
        vocabulary=config.take("vocab_size"),
        width=width,
        layers=config.take("num_hidden_layers"),
        heads=heads,
        key_value_heads=config.take("num_key_value_heads", key_value_heads or heads),
        head_width=own_width,
        hidden_width=config.take("intermediate_size"),
        tied=config.take("tie_word_embeddings", False),
        rope=read_rope(config, config.take("max_position_embeddings"), own_width),
        norm_epsilon=config.take("rms_norm_eps", 1e-6),
        attention_bias=attention_bias,
        mlp_bias=mlp_bias,
        query_key_norm=query_key_norm,
    )
