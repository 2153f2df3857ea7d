"""Files of earlier releases that today's code no longer writes itself."""

import tarfile
from pathlib import Path

import pytest
import torch

from heliotrope.builtin.models.base_file import BaseFile

RELEASES = Path(__file__).parents[3] / "test/fixtures/releases"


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
