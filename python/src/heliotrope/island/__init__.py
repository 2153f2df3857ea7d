"""A training loop's side of the island. The island itself runs in Node (`src/island/node/loop/`).

Node decides, and Python moves tensors: `process.py` starts the island and executes its calls. Whole fragments
pass through `buffers.py`. The slices of a large model stay with the ranks (`slice_owner.py`).
"""
