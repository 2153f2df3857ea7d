"""Writes what FOLDER lacks of `base/` and `chats.jsonl`: `inputs.py FOLDER TOKENIZER TEXT [short]`.

The base has random weights in the shape of Qwen3-8B, which need the same arithmetic as the published ones.
Prints the chats' ratio of all tokens to target tokens, because Heliotrope reports only the targets.
"""

from __future__ import annotations

import json
import random
import sys
from pathlib import Path

import torch
from huggingface_hub import split_torch_state_dict_into_shards
from safetensors.torch import save_file
from transformers import AutoTokenizer, Qwen3Config, Qwen3ForCausalLM

CHATS, MEDIAN_WORDS, MAX_WORDS = 4000, 300, 1500
SIZES = ("num_hidden_layers", "hidden_size", "intermediate_size", "num_attention_heads")
FULL, SHORT = (36, 4096, 12288, 32), (2, 256, 512, 8)


def write_base(folder: Path, tokenizer: str, is_short: bool) -> None:
    sizes = dict(zip(SIZES, SHORT if is_short else FULL, strict=True))
    config = Qwen3Config(**sizes, num_key_value_heads=8, bos_token_id=1, eos_token_id=2, dtype="bfloat16")
    with torch.device("meta"):
        shapes = Qwen3ForCausalLM(config).bfloat16().state_dict()
    shards = split_torch_state_dict_into_shards(shapes, max_shard_size="4GB")
    AutoTokenizer.from_pretrained(tokenizer).save_pretrained(folder)
    torch.manual_seed(0)
    for file, names in shards.filename_to_tensors.items():
        tensors = {name: torch.ones_like(shapes[name], device="cpu") for name in names}
        for matrix in (each for each in tensors.values() if each.ndim == 2):
            matrix.normal_(std=config.initializer_range)
        save_file(tensors, folder / file, {"format": "pt"})
    if shards.is_sharded:
        index = {"metadata": shards.metadata, "weight_map": shards.tensor_to_filename}
        (folder / "model.safetensors.index.json").write_text(json.dumps(index))
    config.architectures = ["Qwen3ForCausalLM"]
    config.save_pretrained(folder)


def write_chats(file: Path, text: Path, is_short: bool) -> None:
    """Passages of log-normal length. The user says the first third, and the assistant continues."""
    words, draw, lines = text.read_text().split(), random.Random(0), []
    for _ in range(CHATS // 40 if is_short else CHATS):
        length = min(MAX_WORDS, MEDIAN_WORDS * draw.lognormvariate(0, 0.7)) / (10 if is_short else 1)
        third, begin = int(length / 3) + 1, draw.randrange(len(words) - MAX_WORDS)
        prompt, answer = words[begin : begin + third], words[begin + third : begin + 3 * third]
        turns = {"user": prompt, "assistant": answer}
        lines.append(
            {"messages": [{"role": role, "content": " ".join(each)} for role, each in turns.items()]}
        )
    file.write_text("".join(f"{json.dumps(line)}\n" for line in lines))


def tokens_per_target(folder: Path) -> float:
    tokenizer = AutoTokenizer.from_pretrained(folder / "base")
    chats = [json.loads(line)["messages"] for line in (folder / "chats.jsonl").read_text().splitlines()]
    tokens = sum(map(len, tokenizer.apply_chat_template(chats)["input_ids"]))
    prompts = tokenizer.apply_chat_template([turns[:-1] for turns in chats], add_generation_prompt=True)
    return tokens / (tokens - sum(map(len, prompts["input_ids"])))


if __name__ == "__main__":
    inputs, short = Path(sys.argv[1]), "short" in sys.argv[4:]
    if not (inputs / "base/config.json").exists():
        write_base(inputs / "base", sys.argv[2], short)
    if not (inputs / "chats.jsonl").exists():
        write_chats(inputs / "chats.jsonl", Path(sys.argv[3]), short)
    print(tokens_per_target(inputs))
