"""Imports the optional libraries, so that none of them can download code."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError


def load_library(name: str, purpose: str) -> Any:
    """Import a module. `purpose` completes "which is needed for".

    :raises HelioError: HELIO-4006 if it is missing or broken
    """
    # With the `kernels` package, transformers and bitsandbytes fetch compiled code from the Hub, the latter
    # on import. None in `sys.modules` makes a package count as missing.
    sys.modules.setdefault("kernels", None)  # type: ignore[arg-type]
    # transformers would use flash-linear-attention without a self-test. See `kernels/delta_rule.py`.
    sys.modules.setdefault("fla", None)  # type: ignore[arg-type]
    try:
        return importlib.import_module(name)
    except (ImportError, OSError, RuntimeError) as error:
        package = name.partition(".")[0].replace("PIL", "pillow")
        raise HelioError(
            "HELIO-4006",
            f"Python cannot load {package}, which is needed for {purpose}: {summary_of(error)}.",
            f"Run {install_command(package)}.",
        ) from error


def install_command(requirement: str) -> str:
    """The command that adds packages to this Python, in backticks."""
    # This file marks the managed install (src/ml/accelerator/install/environment.ts).
    if (Path(sys.prefix).parent / "installed.json").is_file():
        return "`heliotrope pytorch install`"
    return f"`pip install {requirement}`"


def summary_of(error: Exception) -> str:
    return (" ".join(str(error).split()) or type(error).__name__)[:300].rstrip(".")
