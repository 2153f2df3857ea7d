"""The names of release 0.3.0 behave as their replacements."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch

import heliotrope
from heliotrope.errors import HelioError

NOWHERE = "http://127.0.0.1:9/join/run#invitation=eyJydW4iOiJydW4ifQ.AA"


def join(state: Path, **options: Any) -> Any:
    model = torch.nn.Linear(2, 2)
    return heliotrope.join(NOWHERE, model, torch.optim.SGD(model.parameters()), state=state, **options)


def test_is_over_and_place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    island = join(tmp_path)
    assert (island.should_stop, island.is_over, island.global_step, island.place) == (False, False, 0, 0)
    monkeypatch.setattr(type(island), "should_stop", True)
    monkeypatch.setattr(type(island), "global_step", 12)
    assert (island.is_over, island.place) == (True, 12)


@pytest.mark.parametrize(
    ("options", "timeout_s"), [({}, 3600), ({"reconnect_timeout_s": 0}, 0), ({"patience_s": 0}, 0)]
)
def test_reconnect_timeout(tmp_path: Path, options: dict[str, float], timeout_s: float) -> None:
    assert join(tmp_path, **options)._parts.options.patience_s == timeout_s


def test_both_names_of_the_timeout_are_refused(tmp_path: Path) -> None:
    with pytest.raises(HelioError, match="reconnect_timeout_s and patience_s are both given"):
        join(tmp_path, reconnect_timeout_s=1, patience_s=1)
