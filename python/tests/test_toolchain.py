"""What Triton needs besides itself, as in `triton/runtime/build.py`."""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from heliotrope import _toolchain


@pytest.mark.parametrize(
    ("files", "missing"),
    [
        (["gcc", "Python.h"], []),
        (["clang", "Python.h"], []),
        (["gcc"], ["headers"]),
        (["Python.h"], ["compiler"]),
        ([], ["compiler", "headers"]),
    ],
)
def test_names_what_is_missing(
    files: list[str], missing: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in files:
        (tmp_path / name).touch(0o755)
    monkeypatch.setattr(sys, "platform", "linux")
    monkeypatch.setattr(os, "environ", {"PATH": str(tmp_path)})
    monkeypatch.setattr(sysconfig, "get_path", lambda *_: str(tmp_path))
    told = _toolchain.missing_for_triton() or ""
    assert [word for word in ("compiler", "headers") if word in told] == missing
    _toolchain.avoid_unusable_triton()
    assert os.environ.get("TORCH_DISABLE_NATIVE_JIT") == ("1" if missing else None)


def test_the_entry_points_can_set_variables_before_pytorch_reads_them() -> None:
    script = "import sys, heliotrope.cli, heliotrope.engine.__main__; sys.exit('torch' in sys.modules)"
    source = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "src")}
    assert subprocess.run([sys.executable, "-c", script], env=source, check=False).returncode == 0
