"""Trains a `transformers` Llama with FSDP2, as an island of the run llama.yaml.

HELIOTROPE_INVITATION='https://…' torchrun --standalone --nproc-per-node 2 examples/pytorch/fsdp.py
"""

import torch
import torch.distributed as dist
from small_llama import LEARNING_RATE, batches, build_model
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard

import heliotrope

device = "cuda" if torch.cuda.is_available() else "cpu"
dist.init_process_group("nccl" if device == "cuda" else "gloo")
mesh = init_device_mesh(device, (dist.get_world_size(),))
model = build_model()
for module in (*model.model.layers, model):
    fully_shard(module, mesh=mesh)
optimizer = torch.optim.AdamW(model.parameters(), LEARNING_RATE)

with heliotrope.join(None, model, optimizer) as island:
    for step, ids in enumerate(batches(*island.data_shard)):
        loss = model(input_ids=ids, labels=ids).loss
        loss.backward()
        island.loss(loss)
        optimizer.step()
        optimizer.zero_grad()
        if island.should_stop or (not island.is_in_run and step == 100):
            break

print(f"the last loss of rank {dist.get_rank()} is {loss.item():.3f}")
dist.destroy_process_group()
