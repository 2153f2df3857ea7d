"""Fine-tunes with LoRA for one epoch, in a plain loop with PEFT. The argument is JSON, from peers.ts."""

import json
import random
import sys

import peft
import torch
import transformers
from records import read_records

BATCH_SIZE = 8

settings = json.loads(sys.argv[1])
transformers.set_seed(1)
tokenizer = transformers.AutoTokenizer.from_pretrained(settings["base"])
tokenizer.pad_token = tokenizer.eos_token
records = read_records(settings["train"], tokenizer, ends_completions=True)
random.shuffle(records)
batches = [records[first : first + BATCH_SIZE] for first in range(0, len(records), BATCH_SIZE)]
collate = transformers.DataCollatorForSeq2Seq(tokenizer)

model = peft.get_peft_model(
    transformers.AutoModelForCausalLM.from_pretrained(settings["base"], dtype=settings["precision"]),
    peft.LoraConfig(task_type="CAUSAL_LM", target_modules="all-linear", r=8, lora_alpha=16),
)
adapters = [weight for weight in model.parameters() if weight.requires_grad]
optimizer = torch.optim.AdamW(adapters, settings["learningRate"], weight_decay=0, fused=True)
schedule = transformers.get_linear_schedule_with_warmup(optimizer, len(batches) // 10, len(batches))
for batch in batches:
    model(**collate(batch), use_cache=False).loss.backward()
    torch.nn.utils.clip_grad_norm_(adapters, 1.0)
    optimizer.step()
    schedule.step()
    optimizer.zero_grad()
model.merge_and_unload().save_pretrained(settings["out"])
tokenizer.save_pretrained(settings["out"])
