"""Fragments of a model that is sharded across ranks."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.forks import FORKED_PYTHON

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

SHARDED = Path(__file__).with_name("sharded.py")
SOURCE = Path(__file__).parents[2] / "src"


def test_reads_and_writes_uneven_shards() -> None:
    """With FSDP2, a parameter whose shard is empty on one rank, and a tied head."""
    ended = subprocess.run(
        [FORKED_PYTHON, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node", "2", SHARDED],
        env={**os.environ, "OMP_NUM_THREADS": "1", "PYTHONPATH": str(SOURCE)},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert ended.returncode == 0, ended.stderr
