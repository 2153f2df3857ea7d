"""Parallel layouts of four ranks train rightly or are refused. `layouts.py` has the cases."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.forks import FORKED_PYTHON
from tests.hosts import HANG_TIMEOUT_S, ROOT, needs_host
from tests.soak import in_soak

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

NAMES = [
    *("refusals", "strided_shards", "shards_that_start_equal", "pipeline_then_hybrid"),
    *("unsynchronized_statistics", "unequal_starts", "tensor_parallel_with_ddp"),
    *("unequal_starts_with_one_batch_and_a_closure", "unequal_starts_of_sub_meshes"),
    *("local_sgd_that_gathers_predictions", "post_local_sgd", "uneven_inputs", "placeholder_losses"),
    *("stages_wait_outside_their_own_groups", "offloaded_shards", "gloo_on_the_wrong_interface"),
    *in_soak(
        [
            "tensor_parallel_with_reported_tokens",
            "hybrid_sharding",
            "context_parallel",
            "experts_with_own_names",
            "experts_as_dtensors",
            "unequal_starts_in_a_run_that_has_a_model",
            "uneven_and_empty_shards",
            "tied_stages_and_an_empty_one",
            "experts_with_other_seeds",
            "own_heads_on_a_common_trunk",
            "stages_with_one_name",
            "local_sgd_with_a_mean_after_each_step",
            "local_sgd_with_a_period_longer_than_a_round",
            "local_sgd_of_accelerate",
            "local_sgd_of_a_compiled_model",
            "gossip",
            "uneven_inputs_with_a_sharded_optimizer",
            "unequal_starts_with_one_batch_that_gather_predictions",
        ]
    ),
]


@needs_host
def test_each_layout_trains_rightly_or_is_refused(tmp_path: Path) -> None:
    torchrun = (FORKED_PYTHON, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node", "4")
    ended = subprocess.run(
        [*torchrun, "-m", "tests.torch.layouts", *NAMES],
        env={
            **os.environ,
            "OMP_NUM_THREADS": "1",
            "HELIOTROPE_STATE": str(tmp_path),
            "PYTHONPATH": os.pathsep.join([str(ROOT / "python/src"), str(ROOT / "python")]),
        },
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_S,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert [line.split()[1] for line in ended.stdout.splitlines() if line.startswith("passed")] == NAMES
