"""Prints the loss of a saved model in nats per target token, computed by transformers in float32.

The argument is JSON with the folders `model` and `tokenizer`, and either `records`, a JSON Lines file, or `texts`, from
which `sequences` evenly spaced windows of `sequenceLength` tokens are scored.
"""

import json
import sys
from pathlib import Path

import torch
import transformers
from records import IGNORED, read_records

BATCH_SIZE = 16

settings = json.loads(sys.argv[1])
tokenizer = transformers.AutoTokenizer.from_pretrained(settings["tokenizer"])
model, loading = transformers.AutoModelForCausalLM.from_pretrained(
    settings["model"], dtype=torch.float32, output_loading_info=True
)
if loading["missing_keys"]:
    sys.exit(f"{settings['model']} lacks {loading['missing_keys']}.")

if "records" in settings:
    records = read_records(settings["records"], tokenizer)
else:
    texts = [Path(file).read_text("utf-8") for file in settings["texts"]]
    ids = [token for text in tokenizer.backend_tokenizer.encode_batch_fast(texts) for token in text.ids]
    length, count = settings["sequenceLength"], settings["sequences"]
    starts = [index * (len(ids) // count) for index in range(count)]
    records = [dict.fromkeys(("input_ids", "labels"), ids[start : start + length]) for start in starts]
records.sort(key=lambda record: len(record["input_ids"]))


def padded(batch: list[dict[str, list[int]]], key: str, padding: int) -> torch.Tensor:
    """Causal attention never reads padding on the right, so it needs no mask."""
    return torch.nn.utils.rnn.pad_sequence([torch.tensor(record[key]) for record in batch], True, padding)


total, targets = 0.0, 0
with torch.inference_mode():
    for first in range(0, len(records), BATCH_SIZE):
        batch = records[first : first + BATCH_SIZE]
        states = model.model(padded(batch, "input_ids", 0)[:, :-1], use_cache=False).last_hidden_state
        labels = padded(batch, "labels", IGNORED)[:, 1:]
        is_target = labels != IGNORED
        logits = model.lm_head(states[is_target])
        total += torch.nn.functional.cross_entropy(logits, labels[is_target], reduction="sum").item()
        targets += len(logits)
print(total / targets)
