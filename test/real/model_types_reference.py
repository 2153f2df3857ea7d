"""Makes tiny checkpoints and adapters with transformers and PEFT, then checks what model-types.test.ts made of them.

Usage: model_types_reference.py make FOLDER [[TYPE, WRAPPER], …] | check FOLDER
"""

import json
import sys
import traceback
import warnings
from pathlib import Path

import peft
import torch
import transformers
from heliotrope.builtin.models.safe_config import safe_config
from safetensors.torch import load_file, save_file
from transformers import AutoConfig, AutoModelForCausalLM, AutoModelForImageTextToText
from transformers.integrations.finegrained_fp8 import Fp8Dequantize
from transformers.integrations.mxfp4 import convert_moe_packed_tensors

ROOT = Path(sys.argv[2])
IDS = torch.arange(3, 43, 2)[None]

# Each config gets those of these keys that its class has.
TINY = {
    "vocab_size": 96, "vocab_size_per_layer_input": 96, "hidden_size": 64, "intermediate_size": 32, "head_dim": 16,
    "num_hidden_layers": 4, "num_attention_heads": 4, "num_key_value_heads": 2, "initializer_range": 0.08,
    "pad_token_id": 0, "bos_token_id": 1, "eos_token_id": 2, "hidden_size_per_layer_input": 4,
    "num_experts": 12, "num_local_experts": 12, "num_experts_per_tok": 3, "top_k_experts": 3,
    "moe_intermediate_size": 8, "shared_expert_intermediate_size": 24,
    "linear_key_head_dim": 4, "linear_value_head_dim": 4, "linear_num_key_heads": 2, "linear_num_value_heads": 4,
    "depth": 1, "num_heads": 4, "out_hidden_size": 64, "mm_embed_dim": 16, "output_proj_dims": 16,
}  # fmt: skip
SLIDING = {"sliding_window": 6, "layer_types": ["sliding_attention", "full_attention"] * 2}
SPECIAL = {
    "gemma3_text": SLIDING,
    "gemma4_text": {**SLIDING, "global_head_dim": 32, "num_kv_shared_layers": 2, "enable_moe_block": True},
    "gemma4_unified_text": {**SLIDING, "global_head_dim": 32},
    "lfm2": {"full_attn_idxs": [1, 3]},
    "qwen3_moe": {"mlp_only_layers": [0]},
    # The embedded engine lacks this activation.
    **{name: {"hidden_act": "gelu"} for name in ["llama", "mistral", "qwen2", "qwen3"]},
}
BOTH = ["embed_tokens", "lm_head"]
ADAPTERS = {
    "all-linear": ("tied", {"target_modules": "all-linear"}),
    "patterns": ("tied", {"use_rslora": True, "rank_pattern": {"v_proj": 7}, "alpha_pattern": {r"1\..*q_proj": 3}}),
    "regex": ("tied", {"target_modules": r".*\.[02]\.mlp\.up_proj"}),
    "untying": ("tied", {"modules_to_save": [*BOTH, "norm"]}),
    "head-only": ("tied", {"modules_to_save": ["lm_head"]}),
    "kept-tied": ("tied", {"modules_to_save": ["embed_tokens"], "ensure_weight_tying": True}),
    "embedding-lora": ("tied", {"target_modules": ["q_proj", *BOTH]}),
    "resized": ("gemma2", {"modules_to_save": BOTH}),
    "dora": ("tied", {"use_dora": True}),
    "biases": ("gpt_neox", {"bias": "all"}),
    "conv1d": ("gpt2", {"target_modules": "all-linear"}),
    "multimodal": ("gemma3_text-wrapped", {"target_modules": ["q_proj"], "modules_to_save": BOTH}),
}


def tiny(config):
    return {key: value for key, value in TINY.items() if key in config.to_dict()}


def randomized(model):
    """Initial norms, biases and scales are all alike, and would hide a mix-up."""
    for tensor in model.state_dict().values():
        if tensor.ndim == 1 and tensor.is_floating_point():
            tensor += 0.1 * torch.randn_like(tensor)
    return model.eval()


def keep(name, model):
    model.save_pretrained(ROOT / name / "base")
    save_file({"logits": model(IDS).logits}, ROOT / name / "expected.safetensors")


def edit(name, tensors=None, without=(), **settings):
    folder = ROOT / name / "base"
    stored = {**load_file(folder / "model.safetensors"), **(tensors or {})}
    save_file({key: each.clone() for key, each in stored.items() if key not in without}, folder / "model.safetensors")
    (folder / "config.json").write_text(json.dumps({**json.loads((folder / "config.json").read_text()), **settings}))


def loaders(folder):
    """Every class that loads the checkpoint."""
    config = type(AutoConfig.from_pretrained(folder))
    return [each for each in [AutoModelForImageTextToText, AutoModelForCausalLM] if config in each._model_mapping]


def load(name):
    return loaders(ROOT / name / "base")[0].from_pretrained(ROOT / name / "base")


def make_types():
    for name, wrapper in json.loads(sys.argv[3]):
        default = AutoConfig.for_model(name)
        sizes = {**tiny(default), **SPECIAL.get(name, {})}
        keep(name, randomized(AutoModelForCausalLM.from_config(AutoConfig.for_model(name, **sizes))))
        if wrapper is None:
            continue
        outer = AutoConfig.for_model(wrapper)
        vision = outer.vision_config or outer.sub_configs["vision_config"]()
        text = {**sizes, "model_type": name}
        # The tie flag is set only in the outer config, or not at all.
        tied = {"ministral3": False, "qwen3_5_text": True}.get(name, outer.tie_word_embeddings)
        config = AutoConfig.for_model(
            wrapper, text_config=dict(text), vision_config=tiny(vision), tie_word_embeddings=tied
        )
        keep(f"{name}-wrapped", randomized(AutoModelForImageTextToText.from_config(config)))
        if name != "qwen3_5_text":
            edit(f"{name}-wrapped", text_config=text)
    edit("gpt_neox", {"gpt_neox.layers.0.attention.bias": torch.ones(1, 1, 8, 8, dtype=torch.bool)})
    edit("qwen3_5_moe_text-wrapped", {"mtp.layers.0.mlp.gate.weight": torch.ones(12, 64)})
    edit("gemma4_text-wrapped", {"model.language_model.layers.3.self_attn.k_proj.weight": torch.ones(64, 64)})
    tied = AutoConfig.for_model("llama", **tiny(transformers.LlamaConfig()), tie_word_embeddings=True)
    keep("tied", randomized(AutoModelForCausalLM.from_config(tied)))
    keep(
        "gpt2",
        randomized(AutoModelForCausalLM.from_config(transformers.GPT2Config(vocab_size=96, n_embd=24, n_layer=2))),
    )


def make_quantized():
    for name, source, block in [("fp8-tensors", "ministral3", None), ("fp8-blocks", "qwen3", [16, 8])]:
        model, tensors = load(source), {}
        for key, weight in model.named_parameters():
            if key.endswith("proj.weight"):
                codes = (100 * torch.randn_like(weight)).clamp(-448, 448).to(torch.float8_e4m3fn)
                scales = 1e-3 * torch.rand([weight.shape[0] // 16, weight.shape[1] // 8] if block else [])
                weight.copy_(Fp8Dequantize(None)._dequantize_one(codes, scales, torch.bfloat16))
                tensors |= {
                    key: codes,
                    f"{key}_scale_inv": scales,
                    key.replace("weight", "activation_scale"): torch.ones([]),
                }
        keep(name, model)
        edit(name, tensors, quantization_config={"quant_method": "fp8", "weight_block_size": block})
    model, tensors = load("gpt_oss"), {}
    experts = {key: weight for key, weight in model.named_parameters() if weight.ndim == 3}
    for key, weight in experts.items():
        count, inputs, outputs = weight.shape
        codes = torch.randint(256, (count, outputs, inputs // 32, 16), dtype=torch.uint8)
        scales = torch.randint(119, 124, codes.shape[:-1], dtype=torch.uint8)
        weight.copy_(convert_moe_packed_tensors(codes, scales))
        tensors |= {f"{key}_blocks": codes, f"{key}_scales": scales}
    keep("mxfp4", model)
    edit("mxfp4", tensors, experts, quantization_config={"quant_method": "mxfp4"})


def make_adapters():
    for name, (source, settings) in ADAPTERS.items():
        base = load(source)
        if name == "resized":
            base.resize_token_embeddings(100, mean_resizing=False)
        model = peft.get_peft_model(base, peft.LoraConfig(r=5, lora_alpha=12, task_type="CAUSAL_LM", **settings))
        for parameter in model.parameters():
            if parameter.requires_grad:
                parameter += 0.03 * torch.randn_like(parameter)
        keep(f"adapter-{name}", model.eval())


def assert_logits(model, expected, what):
    torch.testing.assert_close(
        model.eval()(IDS).logits, expected, atol=2e-4, rtol=0, msg=lambda text: f"{what}: {text}"
    )


def check(folder):
    job = json.loads((folder / "job.json").read_text())
    # Islands build GPT-2 without transformers.
    config = AutoConfig.for_model(**job["config"]) if "n_embd" in job["config"] else safe_config(job["config"])
    model = AutoModelForCausalLM.from_config(config, dtype=torch.float32).eval()
    missing, unexpected = model.load_state_dict(load_file(folder / "wire.safetensors"), strict=False)
    assert (missing, unexpected) == (["lm_head.weight"] * model.config.tie_word_embeddings, []), (missing, unexpected)
    before = load_file(folder / "expected.safetensors")["logits"]
    assert_logits(model, before, "the base on an island")
    assert set(job["buffers"]) == dict(model.named_buffers()).keys() & model.state_dict().keys()
    kinds = (torch.nn.Linear, transformers.Conv1D)
    linear = {name: module for name, module in model.named_modules() if isinstance(module, kinds) and name != "lm_head"}

    trained = load_file(folder / "trained.safetensors")
    for name, module in linear.items():
        update = job["scale"] * trained.pop(f"{name}.lora_B.weight") @ trained.pop(f"{name}.lora_A.weight")
        module.weight += update if isinstance(module, torch.nn.Linear) else update.T
    for name, stack in model.named_parameters():
        owner, _, projection = name.rpartition(".")
        if owner.endswith(".experts") and stack.ndim == 3:
            # The experts' transposed factors are column blocks.
            a, b = (trained.pop(f"{owner}.lora_{each}.{projection}.weight").chunk(len(stack), 1) for each in "AB")
            update = job["scale"] * torch.stack(a) @ torch.stack(b)
            stack += update if config.model_type == "gpt_oss" else update.mT
    assert not model.load_state_dict(trained, strict=False).unexpected_keys
    after = model(IDS).logits
    assert (after - before).abs().max() > 0.01

    base = peft.PeftConfig.from_pretrained(folder / "adapter").base_model_name_or_path
    assert loaders(folder / "merged") == loaders(base)
    assert getattr(transformers, job["autoClass"]) in loaders(base)
    for loader in loaders(base):
        merged, info = loader.from_pretrained(folder / "merged", output_loading_info=True)
        assert [*info["missing_keys"], *info["unexpected_keys"]] == [], info
        assert_logits(merged, after, f"the merged export in {loader.__name__}")
        # Quantized checkpoints need a GPU.
        if hasattr(AutoConfig.from_pretrained(base), "quantization_config"):
            continue
        original = loader.from_pretrained(base)
        if folder.name == "adapter-resized":
            original.resize_token_embeddings(100, mean_resizing=False)
        with warnings.catch_warnings():
            warnings.filterwarnings("error", ".*missing adapter keys")
            adapted = peft.PeftModel.from_pretrained(original, folder / "adapter")
        assert_logits(adapted, after, f"the adapter on {loader.__name__}")


torch.manual_seed(0)
torch.set_grad_enabled(False)
transformers.logging.disable_progress_bar()
if sys.argv[1] == "make":
    make_types()
    make_quantized()
    make_adapters()
else:
    for case in ROOT.iterdir():
        try:
            check(case)
            (case / "verdict").write_text("equal")
        except Exception:
            (case / "verdict").write_text(traceback.format_exc(-2))
