"""The optional libraries of the PyTorch engine, and how a user gets them."""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.hosts import ROOT

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

from heliotrope.builtin.models.libraries import load_library
from heliotrope.builtin.models.safe_config import _MIN_VERSION
from heliotrope.errors import HelioError


def test_the_engine_extra_has_the_packages_of_the_managed_install() -> None:
    project = tomllib.loads((ROOT / "python/pyproject.toml").read_text())["project"]
    listed = map(Requirement, project["dependencies"] + project["optional-dependencies"]["engine"])
    allowed = {each.name: each.specifier for each in listed}
    builds = (ROOT / "src/ml/accelerator/install/builds.ts").read_text()
    managed = dict(re.findall(r"^  '([\w-]+)==([\d.]+)',$", builds, re.MULTILINE))
    assert "pillow" in managed
    assert [name for name, version in managed.items() if version not in allowed.get(name, ())] == []
    minimum = ".".join(map(str, _MIN_VERSION))
    assert allowed["transformers"] == f">={minimum}"
    assert f"= '{minimum}';" in (ROOT / "src/ml/engine-choice/transformers-version.ts").read_text()


def test_the_remedy_installs_into_the_python_that_lacks_the_library(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setitem(sys.modules, "PIL.Image", None)
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "env-a"))

    def remedy() -> str:
        with pytest.raises(HelioError) as raised:
            load_library("PIL.Image", "images")
        return raised.value.remedy

    assert remedy() == "Run `pip install pillow`."
    (tmp_path / "installed.json").touch()
    assert remedy() == "Run `heliotrope pytorch install`."
