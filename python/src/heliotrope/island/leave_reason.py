"""The reason for leaving that an island reports to the coordinator.

Local error messages can name files and quote their contents, so the host receives only the error category.
"""

from __future__ import annotations

from typing import Final

from heliotrope.errors import HelioError

_MAX_CHARACTERS = 1_900

# Keyed by error code or code prefix.
_KINDS: Final = {
    "HELIO-1003": "its data cannot be used",
    "HELIO-1004": "its data cannot be used",
    "HELIO-1006": "its options do not fit the run",
    "HELIO-1007": "it has no local data, and the run provides none",
    "HELIO-2002": "its training diverged",
    "HELIO-2": "its training engine failed",
    "HELIO-3": "its disk could not be used",
    "HELIO-5": "one of its processes hung or exited",
}


def leave_reason(error: BaseException) -> str:
    if not isinstance(error, HelioError):
        return "an unexpected internal error; its log has the details"
    # Connection errors reveal nothing that the coordinator does not already know.
    if error.code.startswith("HELIO-4"):
        return str(error)[:_MAX_CHARACTERS]
    kind = _KINDS.get(error.code) or _KINDS.get(error.code[:7]) or "it failed"
    return f"{kind} ({error.code}); its log has the details"
