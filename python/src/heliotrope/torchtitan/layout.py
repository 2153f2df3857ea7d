"""The names, layout and config.json under which `transformers` knows a torchtitan model."""

from __future__ import annotations

import json
import logging
from pathlib import Path
from typing import Any

import torch.distributed as dist
from torchtitan.models.llama3 import Llama3Model

from heliotrope.errors import HelioError
from heliotrope.torch.conversion import Conversion
from heliotrope.torch.parameters import parameters_of
from heliotrope.torch.stages import Stages

_logger = logging.getLogger(__name__)


def hugging_face_layout(stages: Stages, adapter: Any, model: Any, assets: str) -> Conversion | None:
    """The conversion of torchtitan's adapter; None, with a warning, if it fails. A collective."""
    problem, conversion = "torchtitan has no state dict adapter for this model.", None
    if adapter is not None:
        conversion = Conversion(adapter.to_hf, _llama_config(model) or _config_in(Path(assets), model))
        try:
            for name, parameter in parameters_of(stages).items():
                conversion.parts(name, parameter)
            problem = ""
        except HelioError as error:
            problem = error.what
    problems: list[Any] = [None] * dist.get_world_size()
    dist.all_gather_object(problems, problem)
    if any(problems):
        _logger.warning(
            "%s The run uses torchtitan's own names, which transformers cannot load.", max(problems)
        )
        return None
    if conversion is not None and conversion.config is None:
        _logger.warning("%s has no config.json of this model, so the run's result has none.", assets)
    return conversion


def _llama_config(model: Any) -> dict[str, Any] | None:
    if type(model) is not Llama3Model.Config:
        return None
    layer = model.layers[0]
    attention = layer.attention
    rope = _rope_scaling(attention.rope)
    if rope is None:
        return None
    trained_length = rope.get("original_max_position_embeddings", 0) * rope.get("factor", 0)
    return {
        "architectures": ["LlamaForCausalLM"],
        "model_type": "llama",
        "vocab_size": model.vocab_size,
        "hidden_size": model.dim,
        "intermediate_size": layer.feed_forward.w2.in_features,
        "num_hidden_layers": len(model.layers),
        "num_attention_heads": attention.n_heads,
        "num_key_value_heads": attention.n_kv_heads or attention.n_heads,
        "head_dim": attention.head_dim or model.dim // attention.n_heads,
        "hidden_act": "silu",
        "max_position_embeddings": max(model.max_context_length, int(trained_length)),
        "rms_norm_eps": model.norm.eps,
        "tie_word_embeddings": model.enable_weight_tying,
        "rope_parameters": {**rope, "rope_theta": attention.rope.theta},
        # For `transformers` before version 5.
        "rope_theta": attention.rope.theta,
        "rope_scaling": rope,
    }


def _rope_scaling(rope: Any) -> dict[str, Any] | None:
    if rope.scaling in (None, "none"):
        return {"rope_type": "default"}
    # torchtitan 0.5 has these settings in an object of their own.
    given = rope if rope.scaling == "llama" else rope.scaling
    if not hasattr(given, "low_freq_factor"):
        return None
    return {
        "rope_type": "llama3",
        "factor": given.scaling_factor if given is rope else given.factor,
        "low_freq_factor": given.low_freq_factor,
        "high_freq_factor": given.high_freq_factor,
        "original_max_position_embeddings": given.original_max_position_embeddings,
    }


def _config_in(assets: Path, model: Any) -> dict[str, Any] | None:
    """The downloaded config.json, unless it belongs to a model of another size with the same tokenizer."""
    try:
        config = dict(json.loads((assets / "config.json").read_text("utf-8")))
    except OSError, ValueError, TypeError:
        return None
    text = config.get("text_config", config)
    sizes = [text.get(key) for key in ("vocab_size", "hidden_size", "num_hidden_layers")]
    return config if sizes == [model.vocab_size, model.dim, len(model.layers)] else None
