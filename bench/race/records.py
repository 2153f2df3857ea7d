"""Tokenizes fine-tuning records with transformers alone."""

import json
from pathlib import Path

import transformers

IGNORED = -100


def read_records(
    file: str, tokenizer: transformers.PreTrainedTokenizerBase, ends_completions: bool = False
) -> list[dict[str, list[int]]]:
    """Targets are a prompt's completion, or a conversation's last answer with its end-of-turn token.

    `ends_completions` adds the end-of-text token to a completion, as trainers do.
    """
    records = []
    for record in map(json.loads, Path(file).read_text("utf-8").splitlines()):
        if "messages" in record:
            prompt = tokenizer.apply_chat_template(record["messages"][:-1], add_generation_prompt=True)[
                "input_ids"
            ]
            answer = tokenizer.apply_chat_template(record["messages"])["input_ids"][len(prompt) :]
            targets = answer[: answer.index(tokenizer.eos_token_id) + 1]
        else:
            prompt = tokenizer.encode(record["prompt"])
            targets = tokenizer.encode(record["prompt"] + record["completion"])[len(prompt) :]
            targets += [tokenizer.eos_token_id] * ends_completions
        records.append({"input_ids": prompt + targets, "labels": [IGNORED] * len(prompt) + targets})
    return records
