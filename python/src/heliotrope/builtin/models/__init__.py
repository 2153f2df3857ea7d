"""Built-in architectures, one family per file, with Hugging Face parameter names. Start with `decoder.py`."""
