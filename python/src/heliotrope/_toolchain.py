"""Triton's run-time requirements: the system's C compiler and a cache folder. Does not import PyTorch."""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
import tempfile
from pathlib import Path

from heliotrope import _platform


def missing_for_triton() -> str | None:
    """The packages that Triton lacks, if any, looked for as in `triton/runtime/build.py`."""
    if sys.platform != "linux":
        # Triton for Windows brings its own compiler.
        return None
    compilers = [os.environ["CC"]] if "CC" in os.environ else ["gcc", "clang"]
    missing = [] if any(map(shutil.which, compilers)) else ["a C compiler (gcc)"]
    # Debian's default scheme points to /usr/local.
    scheme = sysconfig.get_default_scheme().replace("posix_local", "posix_prefix")
    if not Path(sysconfig.get_path("include", scheme), "Python.h").is_file():
        missing.append(f"Python's headers (python3.{sys.version_info.minor}-dev)")
    return " and ".join(missing) or None


def kernels_folder() -> Path:
    state = os.environ.get("HELIOTROPE_HOME") or os.environ.get("HELIOTROPE_STATE")
    return Path(state or _platform.default_state_folder(), "compiled-kernels").absolute()


def keep_compiled_kernels() -> None:
    """Have Triton and Inductor cache in the state folder, unless the user has chosen other folders.

    Their defaults are the home folder, which a service cannot write, and the temporary folder, which a
    service or container loses at each restart.
    """
    folder = kernels_folder()
    if not _can_hold_libraries(folder):
        if os.access(os.path.expanduser("~"), os.W_OK):
            return
        folder = Path(tempfile.mkdtemp(prefix="heliotrope-kernels-"))
    if "TRITON_HOME" not in os.environ:
        os.environ.setdefault("TRITON_CACHE_DIR", str(folder / "triton"))
    # Inductor writes its default, `torchinductor_USER` in the temporary folder, into the variable.
    inductor = os.environ.get("TORCHINDUCTOR_CACHE_DIR")
    if inductor is None or inductor.startswith(str(Path(tempfile.gettempdir(), "torchinductor_"))):
        os.environ["TORCHINDUCTOR_CACHE_DIR"] = str(folder / "inductor")


def _can_hold_libraries(folder: Path) -> bool:
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError:
        return False
    if sys.platform == "linux" and os.statvfs(folder).f_flag & os.ST_NOEXEC:
        return False
    return os.access(folder, os.W_OK)


def avoid_unusable_triton() -> None:
    """Call before PyTorch is imported: it uses Triton for some GPU operators even without `torch.compile`."""
    if missing_for_triton() is not None:
        os.environ.setdefault("TORCH_DISABLE_NATIVE_JIT", "1")
