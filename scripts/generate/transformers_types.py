"""Writes src/ml/models/transformers-types.json: what a host without Python must know about the model types of the
installed transformers. `src/ml/models/model-types.ts` describes the fields. Nothing in that file is written by hand.

Usage, after changing the pinned version: PYTHONPATH=python/src PYTHON scripts/generate/transformers_types.py
Then run `npm run format`.
"""

import copy
import inspect
import json
import re
from pathlib import Path
from typing import Any

import peft
import torch
import transformers
from transformers.models.auto import modeling_auto
from heliotrope.builtin.models.attention import chunked_modules
from heliotrope.builtin.models.replaced_layers import replace_layers
from heliotrope.builtin.models.safe_config import causal_types, size_of
from heliotrope.builtin.models.tiny_copy import tiny_copy
from heliotrope.builtin.models.transformers_model import initialize_buffers, library_model
from transformers import core_model_loading as loading
from transformers.conversion_mapping import get_model_conversion_mapping
from transformers.models.auto.modeling_auto import MODEL_FOR_MASKED_LM_MAPPING_NAMES

FILE = Path(__file__).parents[2] / "src/ml/models/transformers-types.json"
# Multimodal types outside the library's causal list whose text model is known to compute the same alone.
OTHER_WRAPPERS = ["mistral3"]
SIZES = ["vocab_size", "hidden_size", "num_hidden_layers", "num_attention_heads", "max_position_embeddings"]
# Values for the settings that a default config leaves out, or that switch on further kinds of layers.
COMPLETIONS: dict[str, dict[str, Any]] = {
    "gemma4_text": {
        "enable_moe_block": True,
        "num_experts": 4,
        "top_k_experts": 2,
        "moe_intermediate_size": 256,
    },
    "dbrx": {"attn_config": {"rope_theta": 1e4, "clip_qkv": 8.0}},
    "dots1": {"n_routed_experts": 8, "n_shared_experts": 1, "num_experts_per_tok": 2},
    "granitemoehybrid": {"num_hidden_layers": 2, "layer_types": ["mamba", "attention"]},
    "lfm2": {"full_attn_idxs": [1]},
    "lfm2_moe": {"num_hidden_layers": 4, "layer_types": ["conv", "full_attention"] * 2},
    "cohere_compass_text": {
        "rope_parameters": {"full_attention": {"rope_type": "default", "rope_theta": 1e4}}
    },
    "qwen4_exp_text": {
        **{"indexer_n_heads": 4, "indexer_kv_heads": 1, "indexer_head_dim": 256},
        **{"indexer_budget": 2048, "indexer_compress_ratio": 4},
    },
    "deepseek_v2": {"num_experts_per_tok": 2, "moe_intermediate_size": 1408},
    "falcon_h1": {"mamba_n_heads": 16},
    "nemotron": {"num_key_value_heads": 8},
    **{name: {"head_dim": 128} for name in ("glm4_moe", "hunyuan_v1_dense", "hunyuan_v1_moe", "ministral")},
}


def exclusion(name: str) -> str | None:
    """Why a type of the library's causal list is not a decoder-only model, by the library's own account."""
    if getattr(transformers.CONFIG_MAPPING[name], "is_encoder_decoder", False) is True:
        return "encoder-decoder"
    return "masked-language encoder" if name in MODEL_FOR_MASKED_LM_MAPPING_NAMES else None


def is_wrapper(name: str) -> bool:
    return "text_config" in transformers.CONFIG_MAPPING[name].sub_configs


def default_config(name: str) -> Any:
    text = COMPLETIONS.get(f"{name}_text") if is_wrapper(name) else None
    settings = {"text_config": text} if text else COMPLETIONS.get(name, {})
    return transformers.CONFIG_MAPPING[name](**copy.deepcopy(settings))


def describe_wrapper(name: str) -> dict[str, Any]:
    config = default_config(name)
    return {
        "text": config.text_config.model_type,
        "tied": getattr(config, "tie_word_embeddings", False),
        "autoClass": None if name in causal_types() else "AutoModelForImageTextToText",
    }


def describe_type(name: str) -> dict[str, Any]:
    config = default_config(name)
    keys = {key: config.attribute_map[key] for key in SIZES if key in config.attribute_map}
    if hasattr(config, "max_seq_len"):
        keys.setdefault("max_position_embeddings", "max_seq_len")
    with torch.device("meta"):
        model = library_model(config)
    positions = size_of(config, keys.get("max_position_embeddings", "max_position_embeddings"))
    return {
        "positions": max(positions, 0),
        "heads": size_of(config, "num_attention_heads"),
        "tied": getattr(config, "tie_word_embeddings", False),
        "keys": keys,
        "wrapperLoadsAsText": any(
            is_wrapper(each) for each, kind in causal_types().items() if kind == type(model).__name__
        ),
        **describe_attention(model),
        **describe_conversions(model),
        **describe_tensors(model),
    }


def describe_attention(model: Any) -> dict[str, Any]:
    is_eager = model.config._attn_implementation == "eager"
    return {
        "attention": "chunked" if chunked_modules(model) else "eager" if is_eager else None,
        "window": max(size_of(model.config, "sliding_window"), 0),
    }


def last(path: str) -> str:
    return path.rpartition(".")[2]


def unadaptable(model: Any) -> set[str]:
    """Names of the linear layers whose adapter PEFT would refuse, not find, or never apply."""
    renamings = [rule for rule in get_model_conversion_mapping(model) if type(rule) is loading.WeightRenaming]
    linear = [path for path, module in model.named_modules() if isinstance(module, torch.nn.Linear)]
    inside = [f"{path}.weight" for path in linear if "." in path]
    # PEFT renames an adapter's keys as if they came from a checkpoint, and matches a number in any list.
    lost = {name.split(".")[-2] for name in inside if loading.apply_renamings(name, renamings) != name}
    names = {last(path) for path in linear}
    return (
        lost
        | {name for name in names if name.isdigit() or peft_refuses(model, name)}
        | bypassed(model, names)
    )


def peft_refuses(model: Any, name: str) -> bool:
    try:
        peft.tuners.tuners_utils._check_lora_target_modules_mamba(peft.LoraConfig(), model, name)
    except ValueError:
        return True
    return False


def bypassed(model: Any, names: set[str]) -> set[str]:
    """Layers whose weight the model reads without calling them. Only suspects in the source are tried."""
    source = inspect.getsource(inspect.getmodule(model))
    suspects = names & set(re.findall(r"self\.(\w+)\.weight(?!\.(?:dtype|device|shape))", source)) - {
        "lm_head"
    }
    if suspects:
        tiny = tiny_copy(model.config, library_model)
        name_of = {module: last(path) for path, module in tiny.named_modules()}
        for module in name_of:
            module.register_forward_hook(lambda called, *_: suspects.discard(name_of[called]))
        tiny(input_ids=torch.arange(3, 8)[None], use_cache=False)
    return suspects


def describe_tensors(model: Any) -> dict[str, Any]:
    paths = {module: path for path, module in model.named_modules()}
    embedding, head = (
        f"{paths[model.get_input_embeddings()]}.weight",
        paths.get(model.get_output_embeddings()),
    )
    stored = model.state_dict()
    buffers = [name for name, _ in model.named_buffers(remove_duplicate=False)]
    # The library ignores such a key only if the model lacks it. A pattern with a layer number fits one model size.
    ignored = [
        pattern
        for pattern in model._keys_to_ignore_on_load_unexpected or ()
        if not re.search(r"\d", pattern) and not any(re.search(pattern, name) for name in stored)
    ]
    computed = [
        ".".join(name.split(".")[-2:]) for name in buffers if name not in stored and "inv_freq" not in name
    ]
    ignored += [
        r"(^|\.)" + re.sub(r"^\d+\\\.", "", re.escape(name)) + "$"
        for name in computed
        if "embed_scale" not in name
    ]
    experts = [
        module for module in paths if hasattr(module, "gate_up_proj") and last(paths[module]) == "experts"
    ]
    inputs_first = any(type(module).__name__ == "Conv1D" for module in paths)
    excluded = unadaptable(model)
    initialize_buffers(model)
    with torch.device("meta"):
        replace_layers(model)
    matrices = {
        path: module
        for path, module in model.named_modules()
        if getattr(module._parameters.get("weight"), "ndim", 0) == 2 and path != head
    }
    roles = {path: getattr(getattr(module, "kind", None), "role", None) for path, module in matrices.items()}
    return {
        "embedding": None if embedding == "model.embed_tokens.weight" else embedding,
        "head": None if head == "lm_head" else head,
        "tables": sorted(
            {last(path) for path, role in roles.items() if role == "embedding"} - {"embed_tokens"}
        ),
        "notLinear": sorted({last(path) for path, role in roles.items() if role is None} | excluded),
        "inputsFirst": inputs_first,
        "peftFlipsExperts": any(
            not hasattr(each, "is_transposed") and 2 * each.down_proj.shape[1] == each.gate_up_proj.shape[2]
            for each in experts
        ),
        "buffers": sorted({last(name) for name in buffers if name in stored}),
        "ignored": sorted(set(ignored)),
    }


def describe_conversions(model: Any) -> dict[str, Any]:
    """The library's rules from the names in a checkpoint to those of `state_dict()`."""
    renamings, fusions, unreadable, head = [], [], None, "lm_head.weight"
    for rule in get_model_conversion_mapping(model, add_legacy=False):
        sources = [re.sub(r"(?<=[a-zA-Z0-9])$", r"(?!\\w)", each) for each in rule.source_patterns]
        target = rule.target_patterns[0].replace("\\1", "$1")
        steps = [
            (type(step).__name__, getattr(step, "dim", None)) for step in getattr(rule, "operations", ())
        ]
        stacks = steps in ([("MergeModulelist", 0)], [("MergeModulelist", 0), ("Concatenate", 1)])
        if type(rule) is loading.WeightRenaming:
            renamings += [[source, target] for source in sources]
            head = rule.reverse_transform().rename_source_key(head)[0] if "lm_head" in target else head
        elif stacks or steps == [("Concatenate", 0)]:
            parts = [source.replace("*.", r"(\d+)\.") for source in sources]
            fusions.append({"parts": parts, "name": target, "stacks": stacks})
        # Hosts find the text model under any prefix.
        elif type(rule) is not loading.PrefixChange:
            unreadable = unreadable or (steps[0][0] if steps else type(rule).__name__)
    if unreadable is not None:
        return {"unreadable": unreadable}
    stored_head = None if head == "lm_head.weight" else head.removesuffix(".weight")
    return {"renamings": renamings, "fusions": fusions, "storedHead": stored_head}


def describe(name: str) -> dict[str, Any]:
    """A type whose default config is incomplete gets no fields. Islands still try it."""
    try:
        fields = describe_wrapper(name) if is_wrapper(name) else describe_type(name)
    except Exception as error:
        print(f"{name}: {' '.join(repr(error).split())[:200]}")
        return {}
    return {key: value for key, value in fields.items() if value}


def main() -> None:
    transformers.logging.set_verbosity_error()
    names = sorted(name for name in [*causal_types(), *OTHER_WRAPPERS] if exclusion(name) is None)
    described = {
        "version": transformers.__version__,
        "encoders": [name for name in causal_types() if exclusion(name)],
        "otherTextClassifiers": sorted(
            name
            for name in modeling_auto.MODEL_FOR_SEQUENCE_CLASSIFICATION_MAPPING_NAMES
            if name not in {*causal_types(), *names} and exclusion(name) != "encoder-decoder"
        ),
        "imageClassifiers": sorted(modeling_auto.MODEL_FOR_IMAGE_CLASSIFICATION_MAPPING_NAMES),
        "wrappers": {name: describe(name) for name in names if is_wrapper(name)},
        "types": {name: describe(name) for name in names if not is_wrapper(name)},
    }
    FILE.write_text(json.dumps(described))


if __name__ == "__main__":
    main()
