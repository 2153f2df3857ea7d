"""Trains a `transformers` Llama with DeepSpeed's ZeRO in bfloat16, as an island of the run llama.yaml.

HELIOTROPE_INVITATION='https://…' torchrun --standalone --nproc-per-node 2 examples/pytorch/zero.py --stage 3
"""

import argparse

import deepspeed
import torch
from small_llama import LEARNING_RATE, ROWS, batches, build_model

import heliotrope

parser = argparse.ArgumentParser()
parser.add_argument("--stage", type=int, choices=(1, 2, 3), default=2)
config = {
    "train_micro_batch_size_per_gpu": ROWS,
    "bf16": {"enabled": True},
    "zero_optimization": {"stage": parser.parse_args().stage, "reduce_bucket_size": 1_000_000},
}
model = build_model()
engine, optimizer, _, _ = deepspeed.initialize(
    model=model, optimizer=torch.optim.AdamW(model.parameters(), LEARNING_RATE), config=config
)

# The run exchanges ZeRO's float32 master weights, which exist only after `initialize`.
with heliotrope.join(None, engine, optimizer) as island:
    for step, ids in enumerate(batches(*island.data_shard)):
        ids = ids.to(engine.device)
        loss = engine(input_ids=ids, labels=ids).loss
        engine.backward(loss)
        island.loss(loss)
        engine.step()
        if island.should_stop or (not island.is_in_run and step == 100):
            break

print(f"the last loss of rank {engine.global_rank} is {loss.item():.3f}")
torch.distributed.destroy_process_group()
