"""The error type for users. docs/reference/errors.md lists the codes."""

from __future__ import annotations

import errno
import sys
from typing import Final

# Exit statuses besides 1 (failed): 2 usage, 3 unreachable, 4 refused, 5 timed out. The island's errors have
# their own.
_EXIT_STATUS: Final = {"HELIO-1006": 2, "HELIO-2003": 2, "HELIO-3003": 4, "HELIO-4006": 4, "HELIO-5001": 5}

# The third-party packages that an island imports, and what to install for each.
_PACKAGES: Final = {
    "torch": "torch safetensors",
    **{name: name for name in ("safetensors", "numpy")},
}


class HelioError(Exception):
    """An error with a stable `code`, a description (`what`), a fix (`remedy`) and an `exit_status`."""

    def __init__(
        self, code: str, what: str, remedy: str, subcode: str | None = None, exit_status: int | None = None
    ) -> None:
        super().__init__(f"{what} {remedy}")
        self.code = code
        self.what = what
        self.remedy = remedy
        # Tells apart the cases of one code. `ErrorSubcode` in src/util/errors.ts lists the values.
        self.subcode = subcode
        self.exit_status = exit_status or _EXIT_STATUS.get(code, 1)

    @property
    def fields(self) -> dict[str, str]:
        """For JSON."""
        fields = {"code": self.code, "what": self.what, "remedy": self.remedy}
        return fields if self.subcode is None else {**fields, "subcode": self.subcode}

    def __reduce__(self) -> tuple[type[HelioError], tuple[str, str, str, str | None, int]]:
        # Errors are pickled between ranks.
        return HelioError, (self.code, self.what, self.remedy, self.subcode, self.exit_status)


def explain_import_error(error: ImportError | OSError) -> HelioError:
    """Tell a package that is not installed from one that fails to load, for example for lack of a DLL."""
    if isinstance(error, ModuleNotFoundError) and error.name in _PACKAGES:
        return HelioError(
            "HELIO-2003",
            f"{'PyTorch' if error.name == 'torch' else error.name} is not installed.",
            f"Install it: pip install {_PACKAGES[error.name]}",
        )
    return HelioError(
        "HELIO-2003",
        f"Python {sys.version.split()[0]} could not load a module: {str(error).rstrip('.')}.",
        'Check that `python -c "import torch, numpy"` works. If it does, please report this error.',
    )


def explain_os_error(error: OSError, doing: str) -> HelioError:
    """Convert a file system error into a HelioError with a remedy.

    `doing` is a verb phrase for the failed operation, such as "write island.key".
    """
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return HelioError(
            "HELIO-3002",
            f"No space left on the disk to {doing}.",
            "Free some space and run the same command again; nothing was half-written.",
        )
    if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
        return HelioError(
            "HELIO-3003",
            f"No permission to {doing} ({errno.errorcode[error.errno]}).",
            "Change its owner or permissions, or choose another folder.",
        )
    return HelioError(
        "HELIO-3004", f"Could not {doing}: {error}.", "Fix that and run the same command again."
    )
