"""The `heliotrope` command of the wheel."""

from __future__ import annotations

import os
import sys
from importlib import metadata

import pytest

from heliotrope.program.command import program_environment


@pytest.mark.parametrize(("named", "marked"), [({}, sys.executable), ({"HELIOTROPE_PYTHON": "own"}, None)])
def test_only_a_python_that_the_user_has_not_named_may_be_replaced(
    monkeypatch: pytest.MonkeyPatch, named: dict[str, str], marked: str | None
) -> None:
    monkeypatch.setattr(metadata, "version", lambda _: "2.16.0+cpu")
    monkeypatch.setattr(os, "environ", named)
    assert program_environment("train").get("HELIOTROPE_WHEEL_PYTHON") == marked
