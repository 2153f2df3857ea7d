"""Data loading, in the same batch order as a Node island. Start with `batches.py`."""
