"""Triton builds its GPU launcher at run time, with the system's C compiler. Does not import PyTorch."""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
from pathlib import Path


def missing_for_triton() -> str | None:
    """What to install so that Triton works, looked for as in `triton/runtime/build.py`."""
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


def avoid_unusable_triton() -> None:
    """Call before PyTorch is imported: it uses Triton for some GPU operators even without `torch.compile`."""
    if missing_for_triton() is not None:
        os.environ.setdefault("TORCH_DISABLE_NATIVE_JIT", "1")
