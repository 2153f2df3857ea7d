"""Prints the CPU seconds of a forward and backward pass in float32 and in bfloat16, as JSON.

The argument is a model name. Only one of its layers is built, because emulated bfloat16 can take many minutes per step.
"""

import json
import statistics
import sys
import time

import torch
import transformers

TOKENS = 256
TIMED_PASSES = 3


def pass_seconds(dtype: torch.dtype) -> float:
    config = transformers.AutoConfig.from_pretrained(sys.argv[1], num_hidden_layers=1)
    model = transformers.AutoModel.from_config(config, dtype=dtype)
    inputs = torch.randn(1, TOKENS, config.hidden_size, dtype=dtype, requires_grad=True)
    seconds = []
    for _ in range(1 + TIMED_PASSES):
        start = time.process_time()
        model(inputs_embeds=inputs, use_cache=False).last_hidden_state.sum().backward()
        seconds.append(time.process_time() - start)
    return statistics.median(seconds[1:])


torch.set_num_threads(1)
print(json.dumps({"float32": pass_seconds(torch.float32), "bfloat16": pass_seconds(torch.bfloat16)}))
