"""The side of transformers-islands.test.ts that uses transformers and PEFT. Prints JSON."""

import json
import sys
from pathlib import Path

import peft
import torch
import transformers
from safetensors.torch import load_file

from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.weights import materialize


def write_bases(folder: str) -> None:
    sizes = {
        "vocab_size": 264,
        "hidden_size": 64,
        "intermediate_size": 64,
        "num_hidden_layers": 2,
        "num_attention_heads": 4,
        "num_key_value_heads": 2,
        "head_dim": 16,
        "bos_token_id": 256,
        "eos_token_id": 256,
        "pad_token_id": 256,
        "initializer_range": 0.08,
    }
    configs = {
        "gemma": transformers.Gemma3TextConfig(
            **sizes, sliding_window=6, layer_types=["sliding_attention", "full_attention"]
        ),
        "qwen": transformers.Qwen3_5TextConfig(
            **sizes,
            layer_types=["linear_attention", "full_attention"],
            linear_num_key_heads=1,
            linear_num_value_heads=2,
            linear_key_head_dim=16,
            linear_value_head_dim=16,
        ),
    }
    torch.manual_seed(3)
    for name, config in configs.items():
        transformers.AutoModelForCausalLM.from_config(config).save_pretrained(Path(folder, name))


@torch.no_grad()
def logit_gaps(job: str, base_file: str, checkpoint: str, *folders: str) -> list[float]:
    """The largest difference between the logits of an island's own files and those of each folder."""
    with torch.device("meta"):
        island = build_model(json.loads(job), 0, [], 0)
    materialize(island, torch.device("cpu"), Path(base_file), quantized=False)
    saved = load_file(checkpoint)
    for name, parameter in island.named_parameters():
        if parameter.requires_grad:
            parameter.copy_(saved[f"parameter/{name}"].view_as(parameter))
    tokens = torch.arange(60, 100).view(2, 20)

    def gap(folder: str) -> float:
        is_adapter = Path(folder, "adapter_config.json").exists()
        loader = peft.AutoPeftModelForCausalLM if is_adapter else transformers.AutoModelForCausalLM
        return float((loader.from_pretrained(folder)(tokens).logits - island(tokens)).abs().max())

    return [gap(folder) for folder in folders]


print(json.dumps({"bases": write_bases, "gaps": logit_gaps}[sys.argv[1]](*sys.argv[2:])))
