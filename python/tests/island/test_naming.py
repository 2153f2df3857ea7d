"""An island's name survives a restart, and concurrent islands get different names."""

from pathlib import Path

import pytest

from heliotrope.errors import HelioError
from heliotrope.island.naming import IslandName


def test_name_survives_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HELIOTROPE_NAME", raising=False)
    first, second = IslandName(None, tmp_path), IslandName(None, tmp_path)
    assert second.text == f"{first.text}-2"
    first.release()
    again = IslandName(None, tmp_path)
    assert again.text == first.text
    # A different key gives a different name, even with the same hostname.
    assert IslandName(None, tmp_path / "other").text != first.text


def test_rejects_an_invalid_name(tmp_path: Path) -> None:
    with pytest.raises(HelioError, match="'My Attic' is not a valid island name"):
        IslandName("My Attic", tmp_path)
