"""The side of these tests that needs PyTorch. Answers each line of stdin, [function, argument, folder], with a line.

The references are the unchanged `from_pretrained` of transformers, PEFT and bitsandbytes.
"""

import json
import os
import re
import sys
import traceback
import warnings
from pathlib import Path

ROOT = Path(__file__).parents[2]
sys.path[:0] = [str(ROOT / each) for each in ("python/src", "python", "scripts/generate")]

import peft  # noqa: E402
import torch  # noqa: E402
import transformers  # noqa: E402
import transformers_types as library  # noqa: E402
from heliotrope.builtin.learner import DataShape, Learner  # noqa: E402
from heliotrope.builtin.models.nf4 import nf4_library  # noqa: E402
from heliotrope.builtin.models.safe_config import causal_types  # noqa: E402
from heliotrope.builtin.models.tiny_copy import tiny_copy  # noqa: E402
from heliotrope.builtin.models.transformers_model import TransformersModel  # noqa: E402
from heliotrope.engine.decoding import GroupedBatch  # noqa: E402
from safetensors.torch import load_file, save_file  # noqa: E402
from tests.builtin.tiny_bases import CPU, RECORDS, batch_of, job_with  # noqa: E402

SHORT = [record for record in RECORDS if len(record[0]) < 30]
IDS = torch.tensor(SHORT[0][0])[None]


def types(*_):
    return {
        "version": transformers.__version__,
        "types": {name: library.exclusion(name) for name in causal_types()},
    }


def describe(name, _):
    return library.describe(name)


def make(name, folder):
    """A multimodal type is saved whole, as it is published."""
    config = library.default_config(name)
    whole = library.is_wrapper(name) and type(config) in transformers.MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING
    auto = transformers.AutoModelForImageTextToText if whole else transformers.AutoModelForCausalLM
    if hasattr(config.get_text_config(), "output_router_logits"):
        config.get_text_config().output_router_logits = True
    torch.manual_seed(0)
    tiny_copy(config, lambda each: auto.from_config(each, dtype=torch.float32)).save_pretrained(
        folder / "base"
    )
    # An alias shares the config class of another type.
    file = folder / "base/config.json"
    file.write_text(json.dumps({**json.loads(file.read_text()), "model_type": name}))


def make_4bit(settings, folder):
    sizes = {
        "hidden_size": 128,
        "intermediate_size": 200,
        "num_hidden_layers": 1,
        "head_dim": 64,
        "vocab_size": 40,
    }
    heads = {"num_attention_heads": 2, "num_key_value_heads": 1, "pad_token_id": 0}
    config = transformers.AutoConfig.for_model(settings["type"], **sizes, **heads)
    transformers.AutoModelForCausalLM.from_config(config).save_pretrained(folder / "plain")
    quantization = transformers.BitsAndBytesConfig(
        load_in_4bit=True,
        bnb_4bit_quant_type=settings["format"],
        bnb_4bit_use_double_quant=settings["double"],
        bnb_4bit_quant_storage=settings["storage"],
        llm_int8_skip_modules=["lm_head", "model.layers.0.self_attn.k_proj"],
    )
    model = transformers.AutoModelForCausalLM.from_pretrained(
        folder / "plain", quantization_config=quantization, dtype=settings["dtype"]
    )
    model.save_pretrained(folder / "base")
    expected = {
        name: nf4_library().dequantize_4bit(each.data, each.quant_state)
        if hasattr(each, "quant_state")
        else each.data
        for name, each in model.named_parameters()
    }
    assert sum(hasattr(each, "quant_state") for each in model.parameters()) >= 5
    save_file(
        {name: each.float().contiguous() for name, each in expected.items()}, folder / "expected.safetensors"
    )


def load(folder):
    model, info = transformers.AutoModelForCausalLM.from_pretrained(folder, output_loading_info=True)
    assert not info["missing_keys"], f"{folder.name} lacks {sorted(info['missing_keys'])[:3]}"
    return model


def assert_close(got, expected, what):
    error = float((got - expected).norm() / expected.norm())
    assert error < 5e-4, f"{what} is off by {error:.2g}"


def train(_, folder):
    """Two LoRA steps on a padded batch, from what the host sent."""
    job = job_with(json.loads((folder / "model.json").read_text()))
    learner = Learner(job, DataShape(0), seed=0, device=CPU, base=folder / "wire.safetensors")
    initial = load_file(folder / "initial.safetensors")
    assert initial.keys() == learner.parameters.keys(), sorted(initial.keys() ^ learner.parameters.keys())[:3]
    batch, ours = batch_of(SHORT), learner.model
    with torch.no_grad():
        for name, parameter in learner.parameters.items():
            parameter.copy_(initial[name])
        base, expected = load(folder / "base"), 0
        for ids, prompt in SHORT:
            logits = base(input_ids=torch.tensor(ids)[None], use_cache=False).logits[0, prompt - 1 : -1]
            expected += torch.nn.functional.cross_entropy(logits, torch.tensor(ids[prompt:]), reduction="sum")
        before = learner.evaluate([batch]).loss_sum
        assert abs(before / expected - 1) < 2e-5, f"the loss is {before} instead of {expected}"
        untrained = ours(IDS)
    for _ in range(2):
        learner.step(batch)
    assert learner.evaluate([batch]).loss_sum < before, "the loss did not fall"
    with torch.no_grad():
        logits = ours(IDS)
        assert (logits - untrained).norm() > 5e-3 * logits.norm(), (
            "the steps changed too little to check the exports"
        )
        if isinstance(ours, TransformersModel):
            decoder = GroupedBatch(ours, CPU)
            decoder.add(IDS[0, :-1].tolist(), 2)
            assert_close(ours.head.logits(decoder.extend([3, int(IDS[0, -1])]))[1], logits[0, -1], "decoding")
    save_file(
        {name: each.detach() for name, each in learner.parameters.items()}, folder / "trained.safetensors"
    )
    save_file({"logits": logits}, folder / "expected.safetensors")
    return "" if getattr(ours, "caches", True) else "samples without a cache"


@torch.no_grad()
def check_merged(_, folder):
    logits = load(folder / "merged")(input_ids=IDS, use_cache=False).logits
    assert_close(logits, load_file(folder / "expected.safetensors")["logits"], "the merged export")


@torch.no_grad()
def check_adapter(_, folder):
    logits = peft.PeftModel.from_pretrained(load(folder / "base"), folder / "adapter")(
        IDS, use_cache=False
    ).logits
    assert_close(logits, load_file(folder / "expected.safetensors")["logits"], "the adapter in PEFT")


def main():
    warnings.simplefilter("ignore")
    transformers.logging.set_verbosity(transformers.logging.CRITICAL)
    transformers.logging.disable_progress_bar()
    torch.set_num_threads(1)
    answers, sys.stdout = sys.stdout, sys.stderr
    for line in sys.stdin:
        step, name, folder = json.loads(line)
        try:
            answer = {"value": globals()[step](name, Path(folder))}
        except Exception as error:
            if os.environ.get("MODEL_TYPES"):
                traceback.print_exception(error.__cause__ or error, limit=-3, chain=False)
            text = re.sub(r"\s+", " ", getattr(error, "what", None) or f"{type(error).__name__}: {error}")
            answer = {"error": text[:300], "isRefusal": getattr(error, "code", None) == "HELIO-4006"}
        print(json.dumps(answer), file=answers, flush=True)


main()
