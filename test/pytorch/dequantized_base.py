"""Saves a tiny mixture of experts, and its frozen weights as a PyTorch learner and as bitsandbytes round them."""

import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "python"))

import torch
from bitsandbytes.functional import dequantize_4bit, quantize_4bit
from safetensors.torch import save_file
from tests.builtin.tiny_bases import all_linear, job_of, learner_of, tiny_model

from heliotrope.builtin.base_storage import base_storage
from heliotrope.builtin.models.frozen import FrozenMatrix

folder = Path(sys.argv[1])
model = tiny_model("qwen3_moe")
model.save_pretrained(folder / "base")
for quantization in ("int8", "nf4"):
    learner = learner_of(job_of(model, lora=all_linear(model), quantization=quantization), model, folder)
    held = {}
    for name, module in learner.model.named_modules():
        if isinstance(module, FrozenMatrix):
            owner = name.split(".matrices.")[0] if ".matrices." in name else name.removesuffix("frozen") + "weight"
            held.setdefault(owner.replace(".base_layer", ""), []).append(module.lookup(slice(None)))
    save_file({name: torch.cat(parts) for name, parts in held.items()}, folder / f"{quantization}.safetensors")
    (folder / f"{quantization}.json").write_text(json.dumps(base_storage(learner)))
attention = {name: weight for name, weight in model.state_dict().items() if "attn" in name and weight.ndim == 2}
rounded = {name: dequantize_4bit(*quantize_4bit(weight, quant_type="nf4")) for name, weight in attention.items()}
save_file(rounded, folder / "bitsandbytes.safetensors")
