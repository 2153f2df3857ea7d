"""Prints a model's summed loss and target count for each conversation, computed by transformers in float32.

The argument is JSON with `base`, `data` and optionally `adapter`, a PEFT folder.
"""

import json
import sys

import peft
import torch
import transformers
from labels import IGNORED, count_targets, read_labelled

settings = json.loads(sys.argv[1])
model = transformers.AutoModelForCausalLM.from_pretrained(settings["base"], dtype=torch.float32)
if "adapter" in settings:
    model = peft.PeftModel.from_pretrained(model, settings["adapter"]).merge_and_unload()
records = read_labelled(settings["data"], transformers.AutoTokenizer.from_pretrained(settings["base"]))


@torch.inference_mode()
def summed_loss(record: dict[str, list[int]]) -> float:
    targets = torch.tensor(record["labels"][1:])
    positions = (targets != IGNORED).nonzero()[:, 0]
    logits = model(torch.tensor([record["input_ids"]]), logits_to_keep=positions, use_cache=False).logits[0]
    return torch.nn.functional.cross_entropy(logits, targets[positions], reduction="sum").item()


print(
    json.dumps({"losses": [summed_loss(r) for r in records], "targets": [count_targets(r) for r in records]})
)
