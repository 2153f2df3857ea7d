"""Runs torchtitan's trainer as an island. Start with `as_island`."""

from heliotrope.torchtitan.trainer import as_island

__all__ = ["as_island"]
