"""GPT-2 (Radford et al. 2019) in the layout of Hugging Face's `GPT2LMHeadModel`."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from torch import Tensor, nn

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.language_model import Blocks, Context, LanguageModel
from heliotrope.builtin.models.layers import Dense, Dropout, Embedding, ParameterKind, attend, drop


@dataclass(frozen=True)
class Gpt2Config:
    vocabulary: int
    # Rows of the position embedding; a run may use fewer.
    positions: int
    width: int
    layers: int
    heads: int
    hidden_width: int
    norm_epsilon: float = 1e-5
    # Whether the output layer shares its weights with the embedding.
    tied: bool = True
    # Whether attention scores are divided by √(head width), and by the 1-based layer index.
    scaled: bool = True
    scaled_by_layer: bool = False
    # Exact (erf) GELU instead of GPT-2's tanh approximation.
    exact_gelu: bool = False


class Gpt2(LanguageModel):
    lora_targets = ("c_attn", "c_proj", "c_fc")

    def __init__(self, config: Gpt2Config, *, recompute: bool = False) -> None:
        super().__init__()
        self.transformer = _Stack(config, recompute)
        self.lm_head = None if config.tied else Embedding(config.vocabulary, config.width)
        self.dropout_widths = [config.width] * (1 + 2 * config.layers)
        # Two norms keep two tensors each; attention keeps q, k, v and its output; the MLP keeps two.
        self.saved_per_token = 8 * config.width + 2 * config.hidden_width
        self.fused_heads = config.heads
        self.attention_shape = (config.heads, config.heads, config.width // config.heads)

    @property
    def blocks(self) -> Blocks:
        return self.transformer.h

    @property
    def head(self) -> Embedding:
        return self.lm_head or self.transformer.wte

    def hidden(self, tokens: Tensor, dropout: Dropout | None = None, cache: Context | None = None) -> Tensor:
        return self.transformer(tokens, dropout, cache)  # type: ignore[no-any-return]


class _Stack(nn.Module):
    def __init__(self, config: Gpt2Config, recompute: bool) -> None:
        super().__init__()
        self.wte = Embedding(config.vocabulary, config.width)
        self.wpe = Embedding(config.positions, config.width)
        self.h = Blocks((_Block(config, layer) for layer in range(config.layers)), recompute=recompute)
        self.ln_f = nn.LayerNorm(config.width, config.norm_epsilon)

    def forward(self, tokens: Tensor, dropout: Dropout | None, cache: Context | None) -> Tensor:
        positions = self.wpe.first_rows(tokens.shape[1]) if cache is None else self.wpe(cache.positions)
        x = drop(self.wte(tokens) + positions, dropout, 0)
        x = self.h(x, dropout, cache)
        return self.ln_f(x)  # type: ignore[no-any-return]


class _Block(nn.Module):
    def __init__(self, config: Gpt2Config, layer: int) -> None:
        super().__init__()
        self.ln_1 = nn.LayerNorm(config.width, config.norm_epsilon)
        self.attn = _Attention(config, layer)
        self.ln_2 = nn.LayerNorm(config.width, config.norm_epsilon)
        self.mlp = _Mlp(config)

    def forward(self, x: Tensor, dropout: Dropout | None, cache: Context | None) -> Tensor:
        x = x + drop(self.attn(self.ln_1(x), cache), dropout, 0)
        return x + drop(self.mlp(self.ln_2(x)), dropout, 1)


class _Attention(nn.Module):
    def __init__(self, config: Gpt2Config, layer: int) -> None:
        super().__init__()
        width, self.heads = config.width, config.heads
        self.c_attn = Dense(
            width, 3 * width, bias=True, kind=ParameterKind("matrix", inputs_first=True, blocks=3)
        )
        self.c_proj = Dense(width, width, bias=True, kind=ParameterKind("matrix", inputs_first=True))
        root = math.sqrt(width / config.heads) if config.scaled else 1
        self.scale = 1 / root / (layer + 1 if config.scaled_by_layer else 1)

    def forward(self, x: Tensor, cache: Context | None) -> Tensor:
        q, k, v = (part.unflatten(2, (self.heads, -1)) for part in self.c_attn(x).chunk(3, dim=2))
        mixed = (attend if cache is None else cache.attend)(q, k, v, self.scale)
        return self.c_proj(mixed)  # type: ignore[no-any-return]


class _Mlp(nn.Module):
    def __init__(self, config: Gpt2Config) -> None:
        super().__init__()
        self.c_fc = Dense(
            config.width, config.hidden_width, bias=True, kind=ParameterKind("matrix", inputs_first=True)
        )
        self.c_proj = Dense(
            config.hidden_width, config.width, bias=True, kind=ParameterKind("matrix", inputs_first=True)
        )
        self.gelu = nn.GELU("none" if config.exact_gelu else "tanh")

    def forward(self, x: Tensor) -> Tensor:
        return self.c_proj(self.gelu(self.c_fc(x)))  # type: ignore[no-any-return]


def fresh_gpt2(model: Mapping[str, Any], vocabulary: int, context: int) -> Gpt2Config:
    """Config for training from scratch, with the defaults of `src/ml/layout/layout.ts`."""
    width = model.get("width", 128)
    return Gpt2Config(vocabulary, context, width, model.get("layers", 4), model.get("heads", 4), 4 * width)


def read_gpt2(config: BaseConfig) -> Gpt2Config:
    activation = config.take("activation_function", "gelu_new")
    if activation not in ("gelu_new", "gelu_pytorch_tanh", "gelu"):
        raise config.foreign("activation_function", activation)
    for key in ("is_encoder_decoder", "add_cross_attention"):
        config.expect(key, False)
    config.expect("cross_attention_hidden_size")
    width = config.take("n_embd")
    return Gpt2Config(
        vocabulary=config.take("vocab_size"),
        positions=config.take("n_positions"),
        width=width,
        layers=config.take("n_layer"),
        heads=config.take("n_head"),
        hidden_width=config.take("n_inner", 4 * width),
        norm_epsilon=config.take("layer_norm_epsilon", 1e-5),
        tied=config.take("tie_word_embeddings", True),
        scaled=config.take("scale_attn_weights", True),
        scaled_by_layer=config.take("scale_attn_by_inverse_layer_idx", False),
        exact_gelu=activation == "gelu",
    )


# Ignored keys: the run file sets dropout, classifier heads are unused, and everything except matrix products
# is already float32.
GPT2_HARMLESS = (
    *("attn_pdrop", "embd_pdrop", "resid_pdrop", "n_ctx", "n_special", "predict_special_tokens"),
    *(
        "summary_type",
        "summary_use_proj",
        "summary_activation",
        "summary_proj_to_labels",
        "summary_first_dropout",
    ),
    "reorder_and_upcast_attn",
)
