"""Pools the memory of an island's devices with FSDP2, for a model whose training state does not fit one.

- `model.py` shards the parameters, and runs the passes of all ranks.
- `lockstep.py` keeps a rank from waiting for one that has failed.
- `matrices.py` gives Muon whole matrices.
- `casts.py` keeps autocast from holding a 16-bit copy of the whole model.
"""
