"""Tiny random `transformers` models, and learners that start from them."""

import copy
import json
import re

import numpy as np
import torch
import transformers
from safetensors.torch import save_file

from heliotrope.builtin.batch import Batch
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.models.layers import Embedding
from tests.builtin.reference_runs import RUNS

CPU = torch.device("cpu")
VOCABULARY, CONTEXT = 50, 100
LORA = {"rank": 2, "alpha": 6}

# A model type takes the settings that its config class declares.
SETTINGS = {
    **{"vocab_size": VOCABULARY, "hidden_size": 64, "intermediate_size": 128, "num_hidden_layers": 4},
    **{"num_attention_heads": 4, "num_key_value_heads": 2, "head_dim": 16, "sliding_window": 9},
    **{"pad_token_id": 0, "bos_token_id": 1, "eos_token_id": 2, "attention_dropout": 0.5},
    **{"num_experts": 3, "num_local_experts": 3, "num_experts_per_tok": 2, "top_k_experts": 2},
    **{"moe_intermediate_size": 24, "shared_expert_intermediate_size": 8, "enable_moe_block": True},
    **{"linear_key_head_dim": 8, "linear_value_head_dim": 8},
    **{"linear_num_key_heads": 2, "linear_num_value_heads": 4},
    **{"vocab_size_per_layer_input": VOCABULARY, "hidden_size_per_layer_input": 4, "num_kv_shared_layers": 2},
    **{"final_logit_softcapping": 1.5, "logits_scaling": 3.0, "embedding_multiplier": 2.0},
    "full_attn_idxs": [1, 3],
}


def tiny_model(model_type):
    kind = transformers.CONFIG_MAPPING[model_type]
    settings = {key: value for key, value in SETTINGS.items() if hasattr(kind, key)}
    if "num_kv_shared_layers" in settings:
        settings |= {"layer_types": ["sliding_attention", "full_attention"] * 2, "global_head_dim": 32}
    torch.manual_seed(0)
    model = transformers.AutoModelForCausalLM.from_config(kind(**settings)).eval()
    for tensor in model.state_dict().values():
        tensor.add_(0.05 * torch.randn_like(tensor))
    return model


def tensors_of(model):
    is_tied = model.lm_head.weight is model.get_input_embeddings().weight
    return {name: each for name, each in model.state_dict().items() if not (is_tied and "lm_head" in name)}


def job_with(model):
    """:param model: the job's `model`"""
    job = copy.deepcopy(RUNS["llama, adamw, wsd"]["job"])
    job["inner"] |= {"dropout": 0, "labelSmoothing": 0, "clipNorm": 1e9, "microBatches": 1}
    return job | {"model": model, "batch": 4, "context": CONTEXT, "data": {"packing": False}}


def job_of(model, **settings):
    shapes = {name: list(tensor.shape) for name, tensor in tensors_of(model).items()}
    # As JavaScript serializes it: 30.0 becomes 30.
    config = json.loads(re.sub(r"\.0\b", "", model.config.to_json_string()))
    return job_with({"architecture": "base", "config": config, "tensors": shapes, **settings})


def all_linear(model):
    linear = [name for name, each in model.base_model.named_modules() if isinstance(each, torch.nn.Linear)]
    return LORA | {"targets": sorted({name.rpartition(".")[2] for name in linear})}


def learner_of(job, model, folder, **options):
    """Trained base tensors start from `model`; adapters are random."""
    tensors = tensors_of(model)
    save_file(tensors, folder / "base.safetensors")
    learner = Learner(
        job, DataShape(VOCABULARY), seed=0, device=CPU, base=folder / "base.safetensors", **options
    )
    torch.manual_seed(1)
    for name, parameter in learner.parameters.items():
        parameter.data.copy_(tensors.get(name, 0.03 * torch.randn_like(parameter)))
    return learner


# Token ids, and the length of the prompt.
RECORDS = [(np.random.default_rng(n).integers(3, VOCABULARY, n), n // 3) for n in (20, 101, 7, 40)]


def _branch(prefix, length, prompt):
    return np.concatenate([prefix, np.random.default_rng(length).integers(3, VOCABULARY, length)]), prompt


_SYSTEM = RECORDS[1][0][:50]
_TURN = _branch(_SYSTEM, 20, 60)
# After a common system prompt: a turn, another record that is trained within that prompt, the first turn with
# a second one, and the first turn again.
BRANCHES = [_TURN, _branch(_SYSTEM, 31, 30), _branch(_TURN[0], 25, 80), _TURN]


def computed_tokens(model):
    """A list that receives the number of tokens of each forward pass."""
    counts = []
    embedding = next(each for each in model.modules() if isinstance(each, Embedding))
    embedding.register_forward_pre_hook(lambda _, ids: counts.append(ids[0].numel()))
    return counts


def batch_of(records=RECORDS, pairs=None):
    inputs, targets = np.zeros((2, len(records), CONTEXT), np.int64)
    weights = np.zeros(inputs.shape, np.float32)
    for row, (ids, prompt) in enumerate(records):
        end = len(ids) - 1
        inputs[row, :end], targets[row, :end], weights[row, prompt - 1 : end] = ids[:-1], ids[1:], 1
    return Batch(inputs, targets, weights, pairs)
