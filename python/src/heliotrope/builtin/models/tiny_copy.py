"""Shrinks the config of any `transformers` model, so that its code can be tried in a fraction of a second.

All widths are divided by one factor and the numbers of heads stay, which keeps relations such as
heads · head_dim = expand · hidden_size. Sizes are recognized by their names.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Mapping
from typing import Any

import torch
from torch import nn

from heliotrope.builtin.models.safe_config import size_of

# Token ids from 3 up to this are ordinary tokens in every tiny copy.
ORDINARY_TOKENS = 64
_VOCABULARY = 128
_MAX_PARAMETERS = 60_000_000
_MIN_WIDTH = 4

_WIDTH = re.compile(
    r"(hidden|intermediate|latent|input)_size|(?<!kernel)_dim$|headdim$|rank$|^d_(model|head|inner)$|_d_(head|ssm)$"
    r"|^n_(embd|inner)$|^(lru_width|kv_channels|dff)$|^dim_"
)
_HEAD_WIDTH = re.compile(r"head_?dim$|(d|dim)_head$|^kv_channels$|^rotary_dim$")
_LAYER_COUNT = re.compile(r"^(num_hidden_layers|n_layers?|num_layers|num_blocks|decoder_layers|depth)$")
_LAYER_INDICES = re.compile(r"_(layers|idxs|indices|layer_ids)$")
_VOCABULARY_SIZE = re.compile(r"vocab$|vocab_size(?!_divisible)")
_TOKEN_ID = re.compile(r"_token_(id|index)$")
_LIMITS = [
    (re.compile(r"^(num_(local_)?experts|n_routed_experts|moe_num_experts|zero_expert_num)$"), 4),
    (re.compile(r"^(num_experts_per_tok(en)?|top_k_experts|moe_(k|top_?k)|n_group|num_expert_group)$"), 2),
    (re.compile(r"^topk_group$"), 1),
    (re.compile(r"chunk_size$|^sliding_window$|state_size$|d_state$"), 8),
    (re.compile(r"max_position_embeddings$|^n_positions$|^max_seq_len$"), 256),
]


def tiny_copy(config: Any, build: Callable[[Any], Any]) -> Any:
    """A small model with random weights, and with every kind of layer that `config` has.

    :param build: makes a model from a config, on the default device
    :raises Exception: the first error of the library, if it can build and run no smaller config
    """
    with torch.device("meta"):
        wanted = _kinds_of_layers(build(copy.deepcopy(config)))
    settings, errors = config.to_dict(), []
    all_layers = size_of(config.get_text_config(), "num_hidden_layers")
    factors = [factor for factor in (16, 8, 4, 2, 1) if _keeps_heads_whole(config.get_text_config(), factor)]
    for layers in (*(count for count in (2, 4, 8, 16) if count < all_layers), None):
        for factor in factors:
            try:
                small = type(config)(**_shrunk(copy.deepcopy(settings), factor, layers))
                with torch.device("meta"):
                    outline = build(copy.deepcopy(small))
                if layers is not None and not wanted <= _kinds_of_layers(outline):
                    break
                if outline.num_parameters() > _MAX_PARAMETERS:
                    raise ValueError("its sizes cannot be reduced enough")
                model = _randomized(build(small))
                with torch.no_grad():
                    model(input_ids=torch.arange(3, 8)[None], use_cache=False)
                return model
            except Exception as error:
                errors.append(error.with_traceback(None))
    raise errors[0]


def _kinds_of_layers(model: Any) -> set[str]:
    names = {re.sub(r"\.\d+\.", ".", name) for name, _ in model.named_parameters()}
    return names | set(getattr(model.config.get_text_config(), "layer_types", None) or ())


def _keeps_heads_whole(config: Any, factor: int) -> bool:
    """Whether each head keeps an even width, as rotary embeddings need."""
    settings = config.to_dict()
    widths = [
        size for key, size in settings.items() if _HEAD_WIDTH.search(key) and type(size) is int and size
    ]
    if not widths and (heads := size_of(config, "num_attention_heads")):
        widths = [size_of(config, "hidden_size") // heads]
    return factor == 1 or all(size % (2 * factor) == 0 and size >= _MIN_WIDTH * factor for size in widths)


def _shrunk(settings: Mapping[str, Any], factor: int, layers: int | None) -> dict[str, Any]:
    """:param layers: the number of layers to keep, or None for all"""
    counts = [size for key, size in settings.items() if _LAYER_COUNT.search(key) and type(size) is int]
    all_layers = counts[0] if counts else len(settings.get("layers_block_type") or ())
    # Different vocabulary sizes stay different, because a model may drop the logits between them.
    vocabularies = sorted({size for key, size in settings.items() if _VOCABULARY_SIZE.search(key) and size})
    token_keys = [key for key in settings if _TOKEN_ID.search(key)]

    def shrink(key: str, value: Any) -> Any:
        if isinstance(value, dict) and key != "id2label":
            if key == "per_layer_config" and layers is not None:
                value = {str(index): each for index, each in value.items() if int(index) < layers}
            return _shrunk(value, factor, layers)
        if isinstance(value, list | tuple):
            return type(value)(shrink_list(key, list(value)))
        if type(value) is not int:
            return value
        if key in token_keys:
            return value if value < 3 else ORDINARY_TOKENS + token_keys.index(key)
        if _VOCABULARY_SIZE.search(key) and value in vocabularies:
            return _VOCABULARY + vocabularies.index(value)
        if _WIDTH.search(key):
            return max(value // factor, min(value, _MIN_WIDTH))
        if layers is not None and _LAYER_COUNT.search(key):
            return min(value, layers)
        if layers is not None and key == "num_kv_shared_layers":
            return min(value, layers // 4)
        if layers is not None and key == "moe_layer_end_index":
            return min(value, layers - 1)
        return min([value, *(limit for pattern, limit in _LIMITS if pattern.search(key))])

    def shrink_list(key: str, values: list[Any]) -> list[Any]:
        if key in ("short_factor", "long_factor"):
            return values[::factor]
        if key == "mrope_section":
            rest = [size // factor for size in values[1:]]
            return [sum(values) // factor - sum(rest), *rest]
        if layers is not None and len(values) == all_layers:
            values = values[:layers]
        elif layers is not None and _LAYER_INDICES.search(key):
            values = [index for index in values if index < layers]
        return [shrink(key, each) for each in values]

    return {key: shrink(key, value) for key, value in settings.items()}


@torch.no_grad()
def _randomized(model: nn.Module) -> nn.Module:
    """Initial weights are often all zero or all one, which would hide a difference."""
    for parameter in model.parameters():
        spread = 0.1 if parameter.ndim < 2 else 0.5 * max(parameter.shape[1:]) ** -0.5
        parameter.add_(torch.rand_like(parameter).sub_(0.5), alpha=spread * 12**0.5)
    return model.eval()
