"""Bases from `transformers`. The references are unmodified `transformers`, bitsandbytes and TRL."""

# ruff: noqa: E402
import copy
import json
import os
import subprocess
import sys

import pytest

transformers = pytest.importorskip("transformers", reason="transformers is not installed")
import torch
from torch.func import functional_call

from heliotrope.builtin.memory_estimate import activations_of
from heliotrope.builtin.models.nf4 import nf4_library, quantize_nf4
from heliotrope.builtin.models.safe_config import safe_config
from heliotrope.builtin.preflight import check_job
from heliotrope.engine.decoding import GroupedBatch
from heliotrope.errors import HelioError
from tests.builtin.shallow_bases import shallow_model
from tests.builtin.tiny_bases import CPU, LORA, RECORDS, all_linear, batch_of, job_of, learner_of, tiny_model
from tests.hosts import ROOT
from tests.soak import IS_SOAK, in_soak

# Shared key-value layers, fused projections, experts, linear attention, convolutions and other tensor names.
DISTINCT_TYPES = ["gemma4_text", "phi3", "gpt_oss", "qwen3_5_moe_text", "lfm2", "gpt_neox"]
# With these, all of src/ml/models/known-model-types.ts. test/model-types/ has the library's other types.
SIMILAR_TYPES = [
    *("gemma", "gemma2", "gemma3_text", "gemma4_unified_text", "granite", "llama", "ministral3", "mistral"),
    *("olmo2", "olmo3", "qwen2", "qwen3", "qwen3_5_text", "qwen3_moe", "smollm3"),
]
# Phi-2 has a head with a bias.
MODEL_TYPES = [*DISTINCT_TYPES, "phi", *SIMILAR_TYPES]


def merged(model, trained):
    """The trained tensors, with W + (alpha / rank) · B · A in place of the adapters."""
    weights = {name: value for name, value in trained.items() if ".lora_" not in name}
    for name in trained:
        if ".lora_A" in name:
            own, product = name.replace(".lora_A", ""), trained[name.replace("_A", "_B")] @ trained[name]
            weights[own] = model.get_parameter(own) + LORA["alpha"] / LORA["rank"] * product
    return weights


def assert_same_gradient(learner, expected):
    got = torch.cat([p.grad.flatten() for p in learner.parameters.values()])
    right = torch.cat([each.flatten() for each in expected])
    assert (got - right).norm() < 2e-4 * right.norm()


def assert_trains_like(learner, model, records=RECORDS):
    """Compares a step with the loss of `transformers` on one record at a time."""
    trained = {name: p.detach().clone().requires_grad_() for name, p in learner.parameters.items()}
    weights, loss = merged(model, trained), 0
    count = sum(len(ids) - prompt for ids, prompt in records)
    for ids, prompt in records:
        labels = torch.tensor([[-100] * prompt + ids[prompt:].tolist()])
        output = functional_call(model, weights, torch.tensor(ids)[None], {"labels": labels})
        loss += output.loss * (len(ids) - prompt) / count
    assert learner.evaluate([batch_of(records)]).loss_sum / count == pytest.approx(loss.item(), abs=1e-5)
    assert learner.step(batch_of(records)).loss == pytest.approx(loss.item(), abs=1e-5)
    assert_same_gradient(learner, torch.autograd.grad(loss, list(trained.values())))


@pytest.mark.parametrize("model_type", MODEL_TYPES)
def test_all_weights(model_type, tmp_path):
    model = shallow_model(model_type)
    learner = learner_of(job_of(model), model, tmp_path)
    assert learner.parameters.keys() == dict(model.named_parameters()).keys()
    assert_trains_like(learner, model)
    # These three have linear attention or convolutions.
    assert learner.model.packs == (model_type not in ("qwen3_5_text", "qwen3_5_moe_text", "lfm2"))


@pytest.mark.parametrize("model_type", MODEL_TYPES if IS_SOAK else DISTINCT_TYPES)
def test_lora_with_activation_checkpointing(model_type, tmp_path):
    model = shallow_model(model_type)
    job = job_of(model, lora=all_linear(model))
    job["inner"]["recompute"] = True
    learner = learner_of(job, model, tmp_path)
    assert len(learner.parameters) == 2 * sum(type(m) is torch.nn.Linear for m in model.base_model.modules())
    assert_trains_like(learner, model)


@pytest.mark.parametrize("model_type", MODEL_TYPES if IS_SOAK else DISTINCT_TYPES)
def test_cached_decoding_while_rows_come_and_go(model_type, tmp_path):
    model = shallow_model(model_type)
    ours = learner_of(job_of(model), model, tmp_path).model
    batch, long, short = GroupedBatch(ours, CPU), list(range(3, 20)), [7, 8]
    with torch.no_grad():
        batch.add(long, 3)
        batch.extend([4, 5, 6])
        batch.add(short, 1)
        batch.remove(0)
        got = ours.head.logits(batch.extend([9, 10, 11]))
        rows = [[*short, 9], [*long, 5, 10], [*long, 6, 11]]
        right = torch.cat([model(torch.tensor([row])).logits[:, -1] for row in rows])
    torch.testing.assert_close(got, right, atol=1e-4, rtol=0)


@pytest.mark.parametrize(
    ("model_type", "modules"), [("gemma3_text", ["embed_tokens"]), ("phi3", ["embed_tokens", "lm_head"])]
)
def test_embeddings_and_head_beside_lora(model_type, modules, tmp_path):
    model = shallow_model(model_type)
    learner = learner_of(job_of(model, lora=all_linear(model) | {"modulesToSave": modules}), model, tmp_path)
    assert [name.split(".")[-2] for name in learner.parameters if ".lora_" not in name] == modules
    assert_trains_like(learner, model)


@pytest.mark.parametrize("model_type", ["gpt_oss", *in_soak(["gemma4_text", "qwen3_5_moe_text", "lfm2"])])
def test_bfloat16_and_dropout(model_type, tmp_path):
    model = shallow_model(model_type)

    def step(**inner):
        job = job_of(model, lora=all_linear(model))
        job["inner"] |= inner
        return learner_of(job, model, tmp_path).step(batch_of())

    plain, dropped = step(), step(dropout=0.3)
    assert 0 < abs(step(precision="bfloat16").loss - plain.loss) < 0.02
    assert dropped.loss != plain.loss
    assert step(dropout=0.3, recompute=True).grad_norm == pytest.approx(dropped.grad_norm, rel=1e-5)


def test_nf4_on_a_cpu_has_the_bits_of_bitsandbytes():
    library = nf4_library()
    rows = torch.randn(300, 256, generator=torch.Generator().manual_seed(1)).bfloat16().float()
    levels = library.get_4bit_type("nf4", device="cpu")
    rows[0] = 0
    # A block with scale 1, and a value on every boundary between two levels.
    rows[1] = 1
    rows[1, :15] = (levels[:-1] + levels[1:]) / 2
    expected, state = library.quantize_4bit(rows, blocksize=64, quant_type="nf4")
    packed, scales = quantize_nf4(rows)
    assert torch.equal(packed.flatten(), expected.flatten())
    assert torch.equal(scales.flatten(), state.absmax)


@pytest.mark.parametrize(
    ("model_type", "is_builtin"), [("gpt_oss", False), ("qwen3", False), ("qwen3", True)]
)
def test_nf4_trains_like_the_weights_that_bitsandbytes_rounds(model_type, is_builtin, tmp_path):
    model, library = shallow_model(model_type), nf4_library()
    job = job_of(model, lora=all_linear(model), quantization="nf4")
    if is_builtin:
        del job["model"]["tensors"]
    learner = learner_of(job, model, tmp_path)
    for name, weight in model.state_dict().items():
        if name.endswith(("proj", "proj.weight")):
            weight.copy_(library.dequantize_4bit(*library.quantize_4bit(weight, quant_type="nf4")))
        elif name.endswith(("embed_tokens.weight", "lm_head.weight")):
            step = weight.abs().amax(1, keepdim=True) / 127
            weight.copy_((weight / step).round() * step)
    assert_trains_like(learner, model)


@pytest.mark.parametrize("model_type", ["gemma2", "gemma4_text", "qwen3_5_text", "qwen3_moe", "phi3"])
def test_the_activation_estimate_is_within_a_factor_of_two(model_type, tmp_path):
    model, saved = tiny_model(model_type), {}
    job = job_of(model, lora=all_linear(model))
    learner = learner_of(job, model, tmp_path)

    def pack(tensor):
        saved[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage().nbytes()
        return tensor

    with torch.autograd.graph.saved_tensors_hooks(pack, lambda tensor: tensor):
        learner.model.hidden(torch.from_numpy(batch_of().inputs))
    assert 1 < activations_of(learner.model, job, ()).bytes_of(learner.plan) / sum(saved.values()) < 2


def test_names_tensors_that_do_not_fit_the_config():
    job = job_of(tiny_model("olmo2"))
    tensors = job["model"]["tensors"]
    tensors |= {"model.layers.{0,1}.extra": tensors.pop("model.norm.weight"), "lm_head.weight": [1, 64]}
    expected = r"norm.weight is missing; .*layers.1.extra is unexpected; lm_head.weight is \[1, 64\]"
    with pytest.raises(HelioError, match=expected):
        check_job(job, CPU)


@pytest.mark.parametrize("model_type", ["t5", "timm_wrapper", None, ["llama"]])
def test_refuses_types_that_are_not_causal(model_type):
    with pytest.raises(HelioError, match="not build as a causal language model"):
        safe_config({"model_type": model_type})


def test_refuses_a_config_that_selects_other_models():
    with pytest.raises(HelioError, match="select other models"):
        safe_config({"model_type": "fuyu", "text_config": {"model_type": "timm_wrapper"}})


# Builds each job of stdin, and prints the modules that the last one imported. Any use of a socket is fatal.
# It needs a new Python, whose imports and teardown are faster without garbage collection.
BUILD = """
import gc
gc.disable()
import json, os, sys, torch
from heliotrope.builtin.preflight import check_job
sys.addaudithook(lambda event, _: event in ("socket.connect", "socket.getaddrinfo") and os._exit(9))
for job in json.load(sys.stdin):
    before = set(sys.modules)
    check_job(job, torch.device("cpu"))
print(sorted(set(sys.modules) - before))
gc.freeze()
"""


def test_no_config_key_imports_or_downloads_anything(tmp_path):
    for module in ("kernels", "planted"):
        (tmp_path / f"{module}.py").write_text("import os; os._exit(8)")
    model = shallow_model("gpt_oss")
    plain = job_of(model, lora=all_linear(model), quantization="nf4")
    keys = {
        "auto_map": {"AutoConfig": "planted.Config", "AutoModelForCausalLM": "planted.Model"},
        "name_or_path": str(tmp_path),
        "trust_remote_code": True,
        "attn_implementation": "owner/kernel",
        "_attn_implementation_internal": "flash_attention_3",
        "experts_implementation": "deepgemm",
        "quantization_config": {"quant_method": "mxfp4"},
        "use_kernels": True,
        "a_future_key": "owner/kernel",
    }
    loaded = copy.deepcopy(plain)
    loaded["model"]["config"] |= keys
    assert vars(safe_config(loaded["model"]["config"])) == vars(safe_config(plain["model"]["config"]))
    loaded["model"]["config"]["per_layer_config"] = {"0": keys}
    done = subprocess.run(
        [sys.executable, "-c", BUILD],
        input=json.dumps([plain, loaded]),
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, (tmp_path, ROOT / "python/src")))},
        capture_output=True,
        text=True,
    )
    assert (done.returncode, done.stdout.strip()) == (0, "[]"), done.stderr


@pytest.mark.parametrize("trained", ["all", "lora", "lora and embedding"])
def test_dpo_has_the_loss_and_gradient_of_trl(trained, tmp_path):
    import datasets
    import tokenizers
    import trl

    base = shallow_model("gemma2")
    lora = all_linear(base) | {"modulesToSave": ["embed_tokens"] if "embedding" in trained else []}
    job = job_of(base, **({} if trained == "all" else {"lora": lora})) | {"dpo": {"beta": 0.3}}
    learner = learner_of(job, base, tmp_path)
    for parameter in learner.parameters.values():
        parameter.data += 0.003 * torch.randn_like(parameter)
    leaves = {name: p.detach().clone().requires_grad_() for name, p in learner.parameters.items()}
    policy, weights = copy.deepcopy(base), merged(base, leaves)
    policy.load_state_dict(weights, strict=False)

    words = tokenizers.Tokenizer(tokenizers.models.WordLevel({f"<{n}>": n for n in range(50)}, "<0>"))
    words.pre_tokenizer = tokenizers.pre_tokenizers.WhitespaceSplit()
    pairs = [
        {"prompt": [5, 6, 7], "chosen": list(range(3, 45)), "rejected": [9, 8]},
        {"prompt": [11], "chosen": [4], "rejected": [30, 31, 32, 33]},
    ]
    texts = [{key: "".join(f" <{n}>" for n in ids) for key, ids in pair.items()} for pair in pairs]
    trainer = trl.DPOTrainer(
        policy,
        copy.deepcopy(base),
        trl.DPOConfig(tmp_path, beta=0.3, use_cpu=True, bf16=False, gradient_checkpointing=False),
        train_dataset=datasets.Dataset.from_list(texts),
        processing_class=transformers.PreTrainedTokenizerFast(
            tokenizer_object=words, eos_token="<2>", pad_token="<0>"
        ),
    )
    loss = trainer.compute_loss(policy, trainer.data_collator(list(trainer.train_dataset)))
    of_weights = torch.autograd.grad(loss, [policy.get_parameter(name) for name in weights])

    records = [
        ([*p["prompt"], *p[key], 2], len(p["prompt"])) for p in pairs for key in ("chosen", "rejected")
    ]
    batch = batch_of(records, pairs=2)
    held_out = learner.evaluate([batch])
    assert abs(loss.item() - 0.6931) > 0.005
    assert held_out.loss_sum / held_out.tokens == pytest.approx(loss.item(), abs=1e-4)
    assert held_out.correct / 2 == trainer._metrics["eval"]["rewards/accuracies"][0]
    assert learner.step(batch).loss == pytest.approx(loss.item(), abs=1e-4)
    assert_same_gradient(
        learner, torch.autograd.grad(list(weights.values()), list(leaves.values()), of_weights)
    )
