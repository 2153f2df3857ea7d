"""Runs a PyTorch training loop as an island. The public entry point is `heliotrope.join`."""
