"""Prints the token ids and next-token log-probabilities that transformers computes for a text.

Argument: a model folder in Hugging Face format. The text and its tokens are read from stdin as JSON.
"""
import json
import sys

import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

request = json.load(sys.stdin)
tokenizer = AutoTokenizer.from_pretrained(sys.argv[1])
model = AutoModelForCausalLM.from_pretrained(sys.argv[1], dtype=torch.float32).eval()
with torch.no_grad():
    logits = model(torch.tensor([request["tokens"]])).logits[0, -1].double()
ids = tokenizer(request["text"], add_special_tokens=False).input_ids
print(json.dumps({"ids": ids, "logarithms": torch.log_softmax(logits, 0).tolist()}))
