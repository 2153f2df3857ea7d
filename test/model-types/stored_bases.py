"""The side of stored-base.test.ts that needs PyTorch. It answers requests like library_types.py.

The expected weights are those that transformers and bitsandbytes dequantize.
"""

import json
import sys
import traceback
import warnings
from pathlib import Path

ROOT = Path(__file__).parents[2]
sys.path[:0] = [str(ROOT / each) for each in ("python/src", "python")]

import torch  # noqa: E402
import transformers  # noqa: E402
from heliotrope.builtin import learner as learner_module  # noqa: E402
from heliotrope.builtin import plan  # noqa: E402
from heliotrope.builtin.download_format import download_format  # noqa: E402
from heliotrope.builtin.learner import DataShape, Learner  # noqa: E402
from heliotrope.builtin.models import frozen, weights  # noqa: E402
from heliotrope.builtin.models.nf4 import nf4_library  # noqa: E402
from safetensors.torch import load_file, save_file  # noqa: E402
from tests.builtin import tiny_bases  # noqa: E402
from tests.builtin.tiny_bases import CPU, RECORDS, batch_of, job_with, tensors_of, tiny_model  # noqa: E402
from transformers.integrations.finegrained_fp8 import Fp8Dequantize  # noqa: E402
from transformers.integrations.mxfp4 import convert_moe_packed_tensors  # noqa: E402

# As if the base were large: several blocks and pieces per matrix, and streaming.
frozen._CPU_BLOCK_WEIGHTS = weights._PIECE_WEIGHTS = 2_500
learner_module._MAX_VERIFIER_BASE_BYTES = plan._QUANTIZED_BASE_PARAMETERS = 0
weights._MIN_STREAMED_TABLE_WEIGHTS = 0
# A byte-level tokenizer needs 257 rows.
tiny_bases.SETTINGS["vocab_size"] = 260
HOLDINGS = {"resident": {}, "streamed": {"memory_bytes": 0}, "verifier": {"verifies": True}}


def make(settings, folder):
    """Writes the checkpoint `base`, and the weights of its text model as the libraries load them."""
    model = tiny_model(settings["type"]).to(torch.bfloat16)
    model.save_pretrained(folder / "base")
    makers = {"mxfp4": make_mxfp4, "fp8": make_fp8, "nf4": make_4bit, "fp4": make_4bit}
    expected = makers[settings["format"]](settings, folder / "base") if "format" in settings else tensors_of(model)
    save_file({name: each.contiguous() for name, each in expected.items()}, folder / "expected.safetensors")


def rewrite(base, convert, quantization):
    """:param convert: returns a tensor's published parts by suffix and their value, or None to leave it"""
    published, expanded = {}, load_file(base / "model.safetensors")
    for name, tensor in list(expanded.items()):
        parts, expanded[name] = convert(name, tensor) or ({"": tensor}, tensor)
        published |= {name + suffix: part for suffix, part in parts.items()}
    save_file(expanded, base / "model.safetensors", {"format": "pt"})
    expected = {name: each.clone() for name, each in tensors_of(load(base)).items()}
    save_file(published, base / "model.safetensors", {"format": "pt"})
    config = json.loads((base / "config.json").read_text())
    (base / "config.json").write_text(json.dumps({**config, "quantization_config": quantization}))
    return expected


def load(folder, **options):
    return transformers.AutoModelForCausalLM.from_pretrained(folder, dtype=torch.bfloat16, **options)


def make_mxfp4(_, base):
    def convert(_, tensor):
        if tensor.ndim != 3:
            return None
        count, inputs, outputs = tensor.shape
        codes = torch.randint(256, (count, outputs, inputs // 32, 16), dtype=torch.uint8)
        scales = torch.randint(119, 124, codes.shape[:-1], dtype=torch.uint8)
        return {"_blocks": codes, "_scales": scales}, convert_moe_packed_tensors(codes, scales)

    return rewrite(base, convert, {"quant_method": "mxfp4"})


def make_fp8(settings, base):
    block = settings.get("block")

    def convert(name, tensor):
        if not name.endswith("proj.weight"):
            return None
        codes = (100 * torch.randn(tensor.shape)).clamp(-448, 448).to(torch.float8_e4m3fn)
        scales = 1e-3 * torch.rand([tensor.shape[0] // block[0], tensor.shape[1] // block[1]] if block else [])
        return {"": codes, "_scale_inv": scales}, Fp8Dequantize(None)._dequantize_one(codes, scales, torch.bfloat16)

    return rewrite(base, convert, {"quant_method": "fp8", "weight_block_size": block})


def make_4bit(settings, base):
    quantization = transformers.BitsAndBytesConfig(
        load_in_4bit=True,
        bnb_4bit_quant_type=settings["format"],
        bnb_4bit_use_double_quant=settings["double"],
        bnb_4bit_quant_storage=settings["storage"],
        llm_int8_skip_modules=["lm_head", "model.layers.0.self_attn.k_proj"],
    )
    model = load(base.rename(base.with_name("plain")), quantization_config=quantization)
    model.save_pretrained(base)
    return {
        name: nf4_library().dequantize_4bit(each.data, each.quant_state) if hasattr(each, "quant_state") else each.data
        for name, each in model.named_parameters()
    }


def job_in(folder, quantization):
    model = json.loads((folder / "model.json").read_text())
    return job_with(model | ({"quantization": quantization} if quantization else {}))


def learner_on(job, file, **options):
    learner = Learner(job, DataShape(0), seed=0, device=CPU, base=file, **options)
    torch.manual_seed(1)
    for parameter in learner.parameters.values():
        parameter.data.copy_(0.03 * torch.randn_like(parameter))
    return learner


def matrices_of(learner):
    placed = weights._places([learner.model])
    return {(source.name, source.index): parent._modules[key] for parent, key, source in placed}


def gradient_of(learner):
    learner.step(batch_of([RECORDS[0], RECORDS[2]]))
    return torch.cat([each.grad.flatten() for each in learner.parameters.values()])


def choose_format(quantization, folder):
    return download_format(job_in(folder, quantization), CPU)


def compare(settings, folder):
    """Each way to hold stored.safetensors, against a resident base from the expected weights."""
    reference = learner_on(job_in(folder, settings["expected"]), folder / "expected.safetensors")
    expected, gradient = matrices_of(reference), gradient_of(reference)
    results, real = {}, weights._quantized
    for name, options in HOLDINGS.items():
        calls = []
        weights._quantized = lambda *given, calls=calls: calls.append(1) or real(*given)
        learner = learner_on(job_in(folder, settings.get("named")), folder / "stored.safetensors", **options)
        weights._quantized = real
        held = matrices_of(learner)
        layers = {key: each for key, each in held.items() if ".layers." in key[0]}
        results[name] = {
            "differing": [key[0] for key in expected if not held[key].lookup(slice(None)).equal(expected[key].lookup(slice(None)))],
            "gradientError": float((gradient_of(learner) - gradient).norm() / gradient.norm()),
            "quantizes": bool(calls),
            "bytesPerWeight": sum(b.nbytes for each in layers.values() for b in each.buffers())
            / sum(each.source.weights for each in layers.values()),
        }
    return results


def main():
    warnings.simplefilter("ignore")
    transformers.logging.set_verbosity(transformers.logging.CRITICAL)
    transformers.logging.disable_progress_bar()
    torch.set_num_threads(1)
    answers, sys.stdout = sys.stdout, sys.stderr
    for line in sys.stdin:
        step, argument, folder = json.loads(line)
        try:
            answer = {"value": globals()[step](argument, Path(folder))}
        except Exception:
            answer = {"error": traceback.format_exc(limit=-4), "isRefusal": False}
        print(json.dumps(answer), file=answers, flush=True)


main()
