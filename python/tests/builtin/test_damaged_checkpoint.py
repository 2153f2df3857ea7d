from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

from heliotrope.builtin.loop import BuiltinLoop, Machine
from heliotrope.errors import HelioError
from heliotrope.torch.ranks import Ranks


@pytest.mark.parametrize(
    "metadata",
    [
        None,
        {"run": ""},
        {"run": "", "clocks": "[{}]", "trainer": "{}"},
        {"run": "", "clocks": "[]", "trainer": "{"},
    ],
)
def test_damaged_metadata_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, metadata: dict[str, str] | None
) -> None:
    # Before it joins a run, a loop has an empty run ID and looks for checkpoints in the working directory.
    monkeypatch.chdir(tmp_path)
    save_file({"exchange/0": torch.zeros(1)}, "checkpoint-1.safetensors", metadata)
    with pytest.raises(HelioError, match=r"checkpoint-1\.safetensors is damaged"):
        BuiltinLoop(Ranks(60), None, Machine(torch.device("cpu"))).restore(None, (), ())
