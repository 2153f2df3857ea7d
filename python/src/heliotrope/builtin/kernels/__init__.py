"""Maintained GPU kernels, one per file. `builtin/kernel_choice.py` tests them and turns them on."""
