"""The island's name and the location of its persistent state."""

from __future__ import annotations

import os
import re
import socket
from hashlib import sha256
from itertools import count
from pathlib import Path
from typing import IO

from heliotrope import _platform
from heliotrope.errors import HelioError, explain_os_error
from heliotrope.protocol.identity import load_or_create_identity

_NAME = re.compile("[a-z0-9][a-z0-9-]{0,62}")


class IslandName:
    """An island's name, reserved while the island is in a run."""

    def __init__(self, given: str | None, state: Path) -> None:
        """Use `given`, else HELIOTROPE_NAME, else the hostname plus a hash of the key (a stable name).

        :raises HelioError: HELIO-1006 if the name is invalid, HELIO-3002 to 3004 if it cannot be reserved
        """
        self._lock: IO[bytes] | None = None
        self.text = given or os.environ.get("HELIOTROPE_NAME") or self._first_free(state)
        if _NAME.fullmatch(self.text) is None:
            raise HelioError(
                "HELIO-1006",
                f"{self.text!r} is not a valid island name.",
                "Use up to 63 lower-case letters, digits and dashes.",
            )

    def release(self) -> None:
        """Release the name for other islands."""
        if self._lock is not None:
            self._lock.close()

    def _first_free(self, state: Path) -> str:
        """Several islands can share a machine. Each locks a file with its name until its process exits."""
        host = re.sub("[^a-z0-9]+", "-", socket.gethostname().lower()).strip("-")[:40]
        key = load_or_create_identity(key_file(state)).public_key
        own = f"{host or 'island'}-{sha256(key.encode()).hexdigest()[:4]}"
        for number in count(1):
            name = own if number == 1 else f"{own}-{number}"
            file = state / "islands" / f"{name}.lock"
            try:
                file.parent.mkdir(parents=True, exist_ok=True)
                lock = file.open("ab")
            except OSError as error:
                raise explain_os_error(error, f"write {file}") from None
            if not _platform.try_lock(lock):
                lock.close()
                continue
            self._lock = lock
            return name
        raise AssertionError("unreachable")


def key_file(state: Path) -> Path:
    """The island's private key. `train` sets HELIOTROPE_KEY_FILE to keep it out of the run folder."""
    return Path(os.environ.get("HELIOTROPE_KEY_FILE") or state / "island.key")


def state_folder(given: str | Path | None) -> Path:
    """Return `given`, else HELIOTROPE_STATE, else the state folder that full islands use."""
    return Path(given or os.environ.get("HELIOTROPE_STATE") or home_folder())


def home_folder() -> Path:
    """The user's Heliotrope folder, which does not depend on an island's name or state folder."""
    return Path(os.environ.get("HELIOTROPE_HOME") or _platform.default_state_folder())
