"""Prints the validation figures of exported models, from `transformers` and TRL, for whole-records.test.ts."""

import json
import sys

import torch
from datasets import Dataset
from transformers import AutoModelForCausalLM, AutoTokenizer
from trl import DPOConfig, DPOTrainer

tokenizer = AutoTokenizer.from_pretrained("base")


def supervised(model, records):
    total, count = 0.0, 0
    for record in records:
        encoded = tokenizer.apply_chat_template(record["messages"], return_assistant_tokens_mask=True)
        ids, mask = torch.tensor([encoded["input_ids"]]), torch.tensor([encoded["assistant_masks"]])
        total += model(ids, labels=ids.where(mask == 1, -100)).loss.item() * mask.sum().item()
        count += mask.sum().item()
    return {"loss": total / count}


def preference(model, records):
    data = Dataset.from_list(records)
    metrics = DPOTrainer(
        model,
        AutoModelForCausalLM.from_pretrained("base"),
        args=DPOConfig("trl", use_cpu=True, bf16=False, per_device_eval_batch_size=1, report_to=[]),
        train_dataset=data,
        eval_dataset=data,
        processing_class=tokenizer,
    ).evaluate()
    return {"loss": metrics["eval_loss"], "accuracy": metrics["eval_rewards/accuracies"]}


results = {}
for name, records in json.load(sys.stdin).items():
    score = preference if "chosen" in records[0] else supervised
    results[name] = score(AutoModelForCausalLM.from_pretrained(f"{name}-export"), records)
print(json.dumps(results))
