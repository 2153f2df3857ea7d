"""Slice owners on three ranks against a real coordinator. The expected models are those of one process that
exchanges whole fragments."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch
import torch.distributed.checkpoint as dcp
from safetensors.torch import load_file

from heliotrope import HelioError
from tests.forks import FORKED_PYTHON
from tests.hosts import HANG_TIMEOUT_S, MODEL_RUN, ROOT, Host, needs_host
from tests.slow_link import slow_link
from tests.torch.sliced import SAVED_STEP, Training, square_sum
from tests.warm_hosts import warm_hosting

pytestmark = [needs_host, pytest.mark.filterwarnings("ignore:torch.distributed is disabled")]

SLICED = {"sliceElements": 2**18}
WHOLE = {"sliceElements": 0}
PLAIN = {"strategy": "diloco", "innerSteps": 2, "upCodec": "int4", "downCodec": "int4", "graceS": 3_600}
OVERLAPPED = {
    **PLAIN,
    "innerSteps": 4,
    "fragments": 2,
    "overlapSteps": 1,
    "exactOverlap": True,
    "carryOver": True,
}
SLICES = rb"\S+/slices/"
# In the first download, in an upload, and in the download of a merge.
CUTS = ((b"GET " + SLICES, 900_000), (b"PUT " + SLICES, 100_000), (b"GET " + SLICES, 100_000))


def hosted(stack: ExitStack, folder: Path, outer: dict[str, Any]) -> Host:
    folder.mkdir()
    # The saved model is the last one, and no average of several.
    run = {**MODEL_RUN, "outer": {**outer, "tailAverage": 0}, "stop": {"steps": 12}}
    return stack.enter_context(warm_hosting(folder, run))


def unsliced_model(folder: Path, outer: dict[str, Any], **options: Any) -> dict[str, torch.Tensor]:
    with ExitStack() as stack:
        training = Training(hosted(stack, folder / "whole", outer | WHOLE).link, folder, **options)
        with training.island:
            training.train()
    return training.whole()


def assert_equal(found: dict[str, torch.Tensor], expected: dict[str, torch.Tensor]) -> None:
    torch.testing.assert_close(found, expected, rtol=0, atol=0)


@dataclass
class Ran:
    folder: Path
    resumed: Host
    overlapped: Host
    failing: Host


@pytest.fixture(scope="module")
def ran(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ran]:
    """All work of the three ranks, in one start of their interpreters."""
    folder = tmp_path_factory.mktemp("slices")
    with ExitStack() as stack:
        outers = {"resumed": PLAIN, "overlapped": OVERLAPPED, "failing": PLAIN}
        first, *others = (hosted(stack, folder / name, outer | SLICED) for name, outer in outers.items())
        proxy = stack.enter_context(slow_link(first.port, 10**9, CUTS))
        links = first.link.replace(f":{first.port}", f":{proxy.port}"), *(each.link for each in others)
        torchrun = (FORKED_PYTHON, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node", "3")
        ended = subprocess.run(
            [*torchrun, Path(__file__).with_name("sliced.py"), folder, *links],
            env={**os.environ, "OMP_NUM_THREADS": "1", "PYTHONPATH": str(ROOT / "python/src")},
            capture_output=True,
            text=True,
            timeout=HANG_TIMEOUT_S,
        )
        assert ended.returncode == 0, ended.stderr
        assert "Traceback" not in ended.stderr, ended.stderr
        assert proxy.cuts == []
        yield Ran(folder, first, *others)


def test_lost_connections_and_a_dcp_checkpoint_for_other_ranks_change_no_bit(
    ran: Ran, tmp_path: Path
) -> None:
    def resumed(state: dict[str, Any] | None) -> Training:
        training = Training(ran.resumed.link, ran.folder)
        loaded = {"island": training.island.sharded_state} if state is None else {}
        dcp.load({"model": training.model, **loaded}, checkpoint_id=ran.folder / "dcp")
        training.island.load_state_dict(state or {})
        training.steps = SAVED_STEP
        return training

    with pytest.raises(HelioError, match=r"has not joined.*island\.sharded_state"):
        Training(ran.resumed.link, tmp_path).island.state_dict()
    # A loop that saves only rank 0's shard is told what it loses.
    states = torch.load(ran.folder / "first-rank.pt", weights_only=True)
    with (
        pytest.warns(UserWarning, match="lacks the error feedback of some ranks"),
        resumed(states["own"]).island,
    ):
        pass
    with resumed(states["full"]).island as island:
        assert_equal(island.state_dict()["exchange"], states["full"]["exchange"])

    training = resumed(None)
    with training.island as island:
        assert_equal(island.state_dict()["exchange"], states["full"]["exchange"])
        training.train()
    assert_equal(training.whole(), unsliced_model(tmp_path, PLAIN))
    assert_equal(load_file(ran.resumed.final_model()), training.whole())


def test_overlap_fragments_and_evaluation_change_no_bit(ran: Ran, tmp_path: Path) -> None:
    expected = unsliced_model(tmp_path, OVERLAPPED, evaluate=square_sum)
    assert_equal(torch.load(ran.folder / "overlapped.pt", weights_only=True), expected)
    loss = sum(float(each.double().square().sum()) for each in expected.values()) / 1e6
    assert f"{loss:.4f}" in ran.overlapped.until("finished: validation loss")


def test_an_island_behind_a_proxy_that_refuses_uploads_returns_to_frames(tmp_path: Path) -> None:
    with ExitStack() as stack:
        host = hosted(stack, tmp_path / "sliced", PLAIN | SLICED)
        proxy = stack.enter_context(slow_link(host.port, 10**9))
        proxy.refuses_uploads = True
        training = Training(host.link.replace(f":{host.port}", f":{proxy.port}"), tmp_path / "sliced")
        with training.island:
            training.train()
    assert proxy.refused > 0
    assert_equal(training.whole(), unsliced_model(tmp_path, PLAIN))


def test_the_host_learns_why_one_rank_failed(ran: Ran) -> None:
    ran.failing.until("one of its processes hung or exited")
    ran.failing.until("its training diverged")
