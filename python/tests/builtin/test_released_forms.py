"""Calls and files of earlier releases that today's code no longer makes or writes itself."""

import tarfile
from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.models.base_file import BaseFile
from heliotrope.builtin.models.layers import Dense
from heliotrope.builtin.models.streamed import StreamedMatrix
from heliotrope.builtin.models.weights import materialize
from heliotrope.builtin.passes import Passes
from heliotrope.builtin.plan import Plan
from heliotrope.builtin.ranks import Ranks
from tests.builtin.tiny_bases import CPU, batch_of, job_of, learner_of, tiny_model

RELEASES = Path(__file__).parents[3] / "test/fixtures/releases"


@pytest.mark.parametrize("records", [False, True])
def test_passes_work_without_activations(records: bool, tmp_path: Path) -> None:
    """The loss of `transformers` is the reference."""
    reference, batch = tiny_model("llama"), batch_of()
    model = learner_of(job_of(reference), reference, tmp_path).model
    passes = Passes(model, CPU, Ranks(None), 0.0, records=records)
    loss = passes.accumulate(batch, Plan("float32", 2, 0), DropoutMasks(0, 0, 1, (), ()), 0, 1.0)
    logits = reference(torch.from_numpy(batch.inputs)).logits
    losses = torch.nn.functional.cross_entropy(logits.mT, torch.from_numpy(batch.targets), reduction="none")
    assert loss.item() == pytest.approx((losses * torch.from_numpy(batch.weights)).sum().item(), rel=1e-4)


def test_materialize_still_streams_a_base(tmp_path: Path) -> None:
    base, weight = tmp_path / "base.safetensors", torch.randn(6, 4)
    save_file({"0.weight": weight}, base)
    with torch.device("meta"):
        model = torch.nn.Sequential(Dense(4, 6, bias=False)).requires_grad_(False)
    materialize(model, CPU, base, quantized=False, streamed=True)
    assert isinstance(model[0].frozen, StreamedMatrix)
    torch.testing.assert_close(model(torch.eye(4)), weight.T)


@pytest.mark.parametrize(("name", "rows", "tolerance"), [("matrix", 4096, 0.16), ("table", 4, 0.005)])
def test_a_base_that_0_5_0_quantized_has_its_values(
    name: str, rows: int, tolerance: float, tmp_path: Path
) -> None:
    """test/compat/quantized-base.ts has the originals. A tolerance is half the format's widest step."""
    with tarfile.open(RELEASES / "006bdc45/features.tar.gz") as archive:
        (member,) = (each for each in archive if each.isfile() and each.name.startswith("./quantized/"))
        (tmp_path / "base").write_bytes(archive.extractfile(member).read())
    with (tmp_path / "base").open("rb") as file:
        values = BaseFile(file).matrix(name, (rows, 1024), 0).stored.read(0, rows).lookup(slice(None))
    original = (torch.arange(rows * 1024).view(rows, 1024) % 96 - 48) / 48
    assert (values - original).abs().max() < tolerance
