"""The PEFT side of peft-adapters.test.ts: `bases FOLDER` writes tiny models, `check FOLDER` prints errors."""

import json
import statistics
import sys
from pathlib import Path

import peft
import torch
import transformers
from safetensors.torch import load_file

from heliotrope.builtin.losses import chunked_cross_entropy
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.weights import materialize

SIZES = {"vocab_size": 264, "hidden_size": 32, "num_hidden_layers": 2, "intermediate_size": 32}
SIZES |= {"num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 16, "max_position_embeddings": 64}
CONFIGS = {
    "tied": transformers.LlamaConfig(**SIZES, tie_word_embeddings=True),
    "untied": transformers.LlamaConfig(**SIZES),
    "qwen": transformers.Qwen3MoeConfig(
        **SIZES, num_experts=3, num_experts_per_tok=2, moe_intermediate_size=16
    ),
    "oss": transformers.GptOssConfig(**SIZES, num_local_experts=3, num_experts_per_tok=2),
}
SEVEN = [f"{name}_proj" for name in "q k v o gate up down".split()]
# Adapters that PEFT itself saves, on the base that their name begins with.
ADAPTERS = {
    "tied-peft": {"target_modules": ["q_proj"], "trainable_token_indices": [265, 9, 264]},
    "untied-peft": {"target_modules": ["q_proj"], "trainable_token_indices": {"lm_head": [9, 5]}},
    "qwen-peft": {"target_modules": "all-linear"},
    "oss-peft": {"target_modules": ["q_proj"], "target_parameters": ["mlp.experts.gate_up_proj"]},
}
load = transformers.AutoModelForCausalLM.from_pretrained


def write_bases(root):
    torch.manual_seed(0)
    for name, config in CONFIGS.items():
        config.initializer_range = 0.1
        transformers.AutoModelForCausalLM.from_config(config).save_pretrained(root / name)
    for name, settings in ADAPTERS.items():
        base = load(root / name.split("-")[0])
        if name == "tied-peft":
            base.resize_token_embeddings(266)
        model = peft.get_peft_model(base, peft.LoraConfig(r=2, lora_alpha=3, **settings))
        for parameter in model.parameters():
            if parameter.requires_grad:
                parameter.data.normal_(0, 0.1)
        model.save_pretrained(root / name)


def with_adapter(folder, rows, **options):
    base = load(peft.PeftConfig.from_pretrained(folder).base_model_name_or_path)
    base.resize_token_embeddings(rows)
    return peft.PeftModel.from_pretrained(base, folder, **options).eval()


def error(found, expected):
    return ((found - expected).norm() / expected.norm()).item()


def island_model(run, job, **storage):
    with torch.device("meta"):
        model = build_model(job, 0, [], 0)
    materialize(model, torch.device("cpu"), run / "frozen.safetensors", **storage)
    values = load_file(run / "trained.safetensors")
    trained = {name: p for name, p in model.named_parameters() if p.requires_grad}
    assert {name: p.shape for name, p in trained.items()} == {name: v.shape for name, v in values.items()}
    for name, parameter in trained.items():
        parameter.data.copy_(values[name])
        parameter.grad = torch.zeros_like(parameter)
    return model, trained


def check(run):
    job = json.loads((run / "job.json").read_text())
    rows = job["model"]["config"]["vocab_size"]
    tokens = torch.tensor([[5, 9, 257, 40, rows - 1, 258, 9, rows - 2, 77, 258, 5, 100]])
    reference = with_adapter(run / "adapter", rows)
    expected = reference(tokens).logits.detach()
    model, trained = island_model(run, job, quantized=False)
    errors = {"merged": error(load(run)(tokens).logits, expected), "island": error(model(tokens), expected)}

    # The loss in chunks has its own backward pass. Autograd through the logits above is its reference.
    loss = torch.nn.functional.cross_entropy(model(tokens)[0, :-1], tokens[0, 1:], reduction="sum")
    wanted = torch.autograd.grad(loss, list(trained.values()))
    model.configure(model.layer_count, compiled=False)
    hidden = model.hidden(tokens)[0, :-1]
    weights = torch.ones(len(hidden))
    _, gradient = chunked_cross_entropy(hidden, model.head, tokens[0, 1:], weights, dtype=torch.float32)
    hidden.backward(gradient)
    errors["gradient"] = max(error(p.grad, each) for p, each in zip(trained.values(), wanted, strict=True))
    # Rounding may route a few tokens to another expert.
    rounded = island_model(run, job, quantized=True)[0](tokens)
    errors["int8"] = statistics.median(map(error, rounded[0], expected[0], strict=True))

    base = Path(job["model"]["base"])
    if base.name in ADAPTERS:
        errors["base"] = error(load(run / "start")(tokens).logits, with_adapter(base, rows)(tokens).logits)
    if run.name == "qwen":
        own = peft.get_peft_model(
            load(base), peft.LoraConfig(r=job["model"]["lora"]["rank"], target_modules=SEVEN)
        )
        errors["size"] = abs(own.get_nb_trainable_parameters()[0] - sum(p.numel() for p in trained.values()))
    return errors


if __name__ == "__main__":
    command, folder = sys.argv[1], Path(sys.argv[2])
    if command == "bases":
        write_bases(folder)
    else:
        print(json.dumps({run.name: check(run) for run in (folder / "runs").iterdir()}))
