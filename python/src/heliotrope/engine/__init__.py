"""The PyTorch engine of a full island. `src/ml/pytorch/` starts it and sends it batches and tensors."""
