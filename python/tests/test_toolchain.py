"""What Triton needs besides itself, as in `triton/runtime/build.py`."""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
import tempfile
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


def test_a_service_keeps_compiled_kernels_in_its_state_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def folders(**variables: str) -> list[Path]:
        monkeypatch.setattr(os, "environ", {"HOME": str(tmp_path / "missing"), **variables})
        _toolchain.keep_compiled_kernels()
        return [Path(os.environ[name]) for name in ("TRITON_CACHE_DIR", "TORCHINDUCTOR_CACHE_DIR")]

    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    state, default = str(tmp_path / "state"), str(tmp_path / "torchinductor_ada")
    own = [Path(state, "compiled-kernels", name) for name in ("triton", "inductor")]
    assert folders(HELIOTROPE_HOME=state, TORCHINDUCTOR_CACHE_DIR=default) == own
    assert folders(HELIOTROPE_STATE=state) == own
    chosen = folders(HELIOTROPE_HOME=state, TRITON_CACHE_DIR="a", TORCHINDUCTOR_CACHE_DIR="b")
    assert chosen == [Path("a"), Path("b")]
    (tmp_path / "file").touch()
    assert all(each.parent.is_dir() for each in folders(HELIOTROPE_HOME=str(tmp_path / "file")))


def test_the_entry_points_can_set_variables_before_pytorch_reads_them() -> None:
    script = "import sys, heliotrope.cli, heliotrope.engine.__main__; sys.exit('torch' in sys.modules)"
    source = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1] / "src")}
    assert subprocess.run([sys.executable, "-c", script], env=source, check=False).returncode == 0
