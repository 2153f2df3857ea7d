"""Checks of the packed step that need no GPU. Each prints one line of JSON.

- `packed.py gradient`: the relative error against `transformers`, which takes one record at a time.
- `packed.py graphs`: the compilations in steps of random lengths.
- `packed.py products BASE CHATS STEPS`: a real checkpoint's validation loss after LoRA, with 8-bit products.
"""

from __future__ import annotations

import json
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from tests.builtin.test_packed import builtin_job, log_probs_of
from tests.builtin.test_tuning import random_batch
from tests.builtin.tiny_bases import RECORDS, all_linear, batch_of, job_of, learner_of, tiny_model
from transformers import AutoModelForCausalLM, AutoTokenizer

from heliotrope.builtin import devices
from heliotrope.builtin.batch import Batch
from heliotrope.builtin.learner import DataShape, Learner

OWN_TYPES = ("llama", "qwen2", "qwen3")
MODEL_TYPES = (*OWN_TYPES, "gemma2", "gemma3_text", "gpt_oss", "mistral", "olmo2", "phi3", "qwen3_moe")
GRAPH_STEPS = 200
ROWS, CONTEXT, VALIDATED_RECORDS = 8, 128, 256


def gradient_error(model_type: str, folder: Path) -> float:
    model = tiny_model(model_type)
    learner = learner_of((builtin_job if model_type in OWN_TYPES else job_of)(model), model, folder)
    assert learner.model.packs
    learner.step(batch_of(RECORDS))
    loss = -torch.cat([log_probs_of(model, *record) for record in RECORDS]).mean()
    expected = torch.autograd.grad(loss, list(map(model.get_parameter, learner.parameters)))
    got = [each.grad for each in learner.parameters.values()]
    right, ours = (torch.nn.utils.parameters_to_vector(each) for each in (expected, got))
    return float((ours - right).norm() / right.norm())


def graphs(folder: Path) -> int:
    model = tiny_model("qwen3")
    learner = learner_of(builtin_job(model, lora=all_linear(model)), model, folder, compile=True)
    for seed in range(GRAPH_STEPS):
        learner.step(random_batch(seed))
    assert learner.plan.compiled
    return int(torch._dynamo.utils.counters["stats"]["unique_graphs"])


def batches_of(base: Path, chats: Path) -> list[Batch]:
    tokenizer, rows = AutoTokenizer.from_pretrained(base), []
    for line in chats.read_text().splitlines():
        turns = json.loads(line)["messages"]
        ids = tokenizer.apply_chat_template(turns)["input_ids"][: CONTEXT + 1]
        prompt = len(tokenizer.apply_chat_template(turns[:-1], add_generation_prompt=True)["input_ids"])
        weights = np.arange(1, len(ids)) >= prompt
        rows.append([np.pad(each, (0, CONTEXT - len(each))) for each in (ids[:-1], ids[1:], weights)])
    stacked = np.array(rows[: len(rows) // ROWS * ROWS]).reshape(-1, ROWS, 3, CONTEXT)
    return [Batch(each[:, 0], each[:, 1], each[:, 2].astype(np.float32)) for each in stacked]


def products(base: Path, chats: Path, steps: int) -> dict[str, float]:
    """Every run starts from the same adapter, and sees the same batches."""
    batches, device, losses = batches_of(base, chats), devices.select_device(None), {}
    model = AutoModelForCausalLM.from_pretrained(base)
    job = builtin_job(model, lora=all_linear(model) | {"rank": 8, "alpha": 16})
    job |= {"batch": ROWS, "context": CONTEXT, "stop": {"steps": steps}}
    job["inner"] |= {"rate": 2e-3, "clipNorm": 1, "schedule": "cosine", "warmUpSteps": steps // 10}
    for form in (None, "int8", "fp8"):
        file = base / "model.safetensors"
        learner = Learner(job, DataShape(), seed=0, device=device, base=file, compile=False)
        torch.manual_seed(0)
        for name, parameter in learner.parameters.items():
            bound = parameter.shape[1] ** -0.5 if "lora_A" in name else 0
            parameter.data.copy_(torch.empty(parameter.shape).uniform_(-bound, bound))
        learner.plan = replace(learner.plan, compiled=form is not None, products=form)
        for batch in batches[:steps]:
            learner.step(batch)
        assert learner.plan.products == form
        learner.plan = learner.plan.uncompiled()
        result = learner.evaluate(batches[-VALIDATED_RECORDS // ROWS :])
        losses[form or "plain"] = result.loss_sum / result.tokens
    return losses


def measure(folder: Path, check: str, *arguments: str) -> Any:
    if check == "gradient":
        return {each: gradient_error(each, folder) for each in MODEL_TYPES}
    if check == "graphs":
        return graphs(folder)
    return products(Path(arguments[0]), Path(arguments[1]), int(arguments[2]))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps(measure(Path(temporary), *sys.argv[1:])))
