"""The built-in PyTorch trainer; start with `trainer.py`. Imports nothing, because PyTorch may be missing."""
