"""Tokenizes conversations with transformers alone, for the baseline and for scoring."""

import json
from pathlib import Path

import transformers

IGNORED = -100


def read_labelled(file: str, tokenizer: transformers.PreTrainedTokenizerBase) -> list[dict[str, list[int]]]:
    """Targets are the assistant's tokens and its end-of-turn token.

    TRL's `assistant_only_loss` needs generation tags, which SmolLM2's chat template lacks.
    """
    records = []
    for line in Path(file).read_text("utf-8").splitlines():
        messages = json.loads(line)["messages"]
        ids = tokenizer.apply_chat_template(messages)["input_ids"]
        labels = [IGNORED] * len(ids)
        for index, message in enumerate(messages):
            if message["role"] == "assistant":
                start = len(
                    tokenizer.apply_chat_template(messages[:index], add_generation_prompt=True)["input_ids"]
                )
                end = ids.index(tokenizer.eos_token_id, start) + 1
                labels[start:end] = ids[start:end]
        records.append({"input_ids": ids, "labels": labels})
    return records


def count_targets(record: dict[str, list[int]]) -> int:
    return sum(label != IGNORED for label in record["labels"])
