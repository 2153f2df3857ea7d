"""Data loading, in the same batch order as a full island. Start with `batches.py`."""
