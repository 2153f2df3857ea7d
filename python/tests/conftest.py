import sys

import pytest


@pytest.fixture(autouse=True)
def own_state_folder(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """No test may write to the privacy ledger of the person who runs it, or to that of another test."""
    monkeypatch.delenv("HELIOTROPE_HOME", raising=False)
    variable = "HELIOTROPE_HOME" if sys.platform == "win32" else "XDG_STATE_HOME"
    monkeypatch.setenv(variable, str(tmp_path_factory.mktemp("state")))
