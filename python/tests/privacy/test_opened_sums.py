from pathlib import Path

import pytest

from heliotrope.errors import HelioError
from heliotrope.privacy.opened_sums import OpenedSums


@pytest.mark.parametrize("damaged", ["-7", "0.7", '"7"', "true", "1e999", "null", "7,"])
def test_a_damaged_round_is_refused(tmp_path: Path, damaged: str) -> None:
    OpenedSums(tmp_path, "run", "own").record(0, {"other": 7})
    assert OpenedSums(tmp_path, "run", "own").last_round(0, "other") == 7
    (file,) = (tmp_path / "opened-sums").glob("*.json")
    file.write_text(file.read_text("utf-8").replace("7", damaged), "utf-8")
    with pytest.raises(HelioError, match="is damaged"):
        OpenedSums(tmp_path, "run", "own")
