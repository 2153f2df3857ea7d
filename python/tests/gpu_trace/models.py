"""The shapes of current models, and LoRA jobs for them. No weights are needed.

The sizes were entered from the models' config.json, and `parameters` is the total of each model card.
"""

from __future__ import annotations

import copy
import json
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

_REFERENCE = Path(__file__).parents[3] / "test/fixtures/training-reference.json"
# Heliotrope has its own implementation of these types.
_OWN_TYPES = ("llama", "qwen3")
_TARGETS = ["q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj"]
RANK = 8


@dataclass(frozen=True)
class Shape:
    model_type: str
    parameters: float
    vocab_size: int
    hidden_size: int
    num_hidden_layers: int
    num_attention_heads: int
    num_key_value_heads: int
    head_dim: int
    intermediate_size: int
    more: dict[str, Any] = field(default_factory=dict)

    def config(self, layers: int | None = None) -> dict[str, Any]:
        sizes = {key: value for key, value in vars(self).items() if key not in ("parameters", "more")}
        depth = {"num_hidden_layers": layers or self.num_hidden_layers}
        return sizes | depth | {"max_position_embeddings": 32_768, "tie_word_embeddings": False} | self.more


_GEMMA = {"sliding_window": 1024, "tie_word_embeddings": True}
_GPT_OSS = {"num_local_experts": 32, "num_experts_per_tok": 4, "sliding_window": 128}
_QWEN_MOE = {"num_experts": 128, "num_experts_per_tok": 8, "moe_intermediate_size": 768}
MODELS = {
    "qwen3-0.6b": Shape("qwen3", 0.6e9, 151_936, 1024, 28, 16, 8, 128, 3072, {"tie_word_embeddings": True}),
    "gemma-3-4b": Shape("gemma3_text", 3.9e9, 262_208, 2560, 34, 8, 4, 256, 10_240, _GEMMA),
    "qwen3-8b": Shape("qwen3", 8.2e9, 151_936, 4096, 36, 32, 8, 128, 12_288),
    "qwen3.5-9b": Shape("qwen3_5_text", 9.0e9, 248_320, 4096, 32, 16, 4, 256, 12_288),
    "gemma-3-12b": Shape("gemma3_text", 11.8e9, 262_208, 3840, 48, 16, 8, 256, 15_360, _GEMMA),
    "gpt-oss-20b": Shape("gpt_oss", 20.9e9, 201_088, 2880, 24, 64, 8, 64, 2880, _GPT_OSS),
    "qwen3-30b-a3b": Shape("qwen3_moe", 30.5e9, 151_936, 2048, 48, 32, 4, 128, 6144, _QWEN_MOE),
    "qwen3-32b": Shape("qwen3", 32.8e9, 151_936, 5120, 64, 64, 8, 128, 25_600),
    "llama-3.3-70b": Shape("llama", 70.6e9, 128_256, 8192, 80, 64, 8, 128, 28_672),
}


def library_model(config: dict[str, Any]) -> Any:
    """The bfloat16 model of `transformers`, on the meta device."""
    import torch
    import transformers

    with torch.device("meta"):
        settings = transformers.AutoConfig.for_model(**config)
        return transformers.AutoModelForCausalLM.from_config(settings, dtype=torch.bfloat16)


@cache
def _tensors_and_targets(config_json: str) -> tuple[dict[str, list[int]], list[str]]:
    """The shapes of the library's parameters, and the names of its linear layers."""
    built = library_model(json.loads(config_json))
    linear = [name for name, each in built.base_model.named_modules() if type(each).__name__ == "Linear"]
    tensors = {name: list(p.shape) for name, p in built.named_parameters()}
    return tensors, sorted({name.rpartition(".")[2] for name in linear})


def job_of(config: dict[str, Any], context: int, changes: dict[str, Any] | None = None) -> dict[str, Any]:
    """A fine-tune on records with AdamW, a batch of 8, and LoRA on all linear layers.

    :param changes: see `trace.Case`
    """
    runs = json.loads(_REFERENCE.read_text(encoding="utf-8"))["runs"]
    job = next(run["job"] for run in runs if run["name"] == "llama, adamw, wsd")
    job["inner"] |= {"dropout": 0, "labelSmoothing": 0, "microBatches": 1}
    lora = {"rank": RANK, "alpha": 2 * RANK, "targets": _TARGETS}
    model = {"architecture": "base", "config": config, "lora": lora}
    if config["model_type"] not in _OWN_TYPES:
        model["tensors"], lora["targets"] = copy.deepcopy(_tensors_and_targets(json.dumps(config)))
    job |= {"model": model, "batch": 8, "context": context, "data": {"packing": False}}
    for key, change in (changes or {}).items():
        is_section = key in ("model", "inner")
        job[key] = {k: v for k, v in (job[key] | change).items() if v is not None} if is_section else change
    return job
