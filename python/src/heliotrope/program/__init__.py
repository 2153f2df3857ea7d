"""Runs the `heliotrope` program from Python: the command, `train`, `serve` and `submit`."""
