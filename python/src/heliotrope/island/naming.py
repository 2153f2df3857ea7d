"""What an island is called, and where it keeps what has to outlive it."""

from __future__ import annotations

import os
import re
import socket
from fcntl import LOCK_EX, LOCK_NB, flock
from hashlib import sha256
from itertools import count
from pathlib import Path
from typing import IO

from heliotrope.errors import HelioError, explain_os_error
from heliotrope.protocol.identity import kept_identity

_NAME = re.compile("[a-z0-9][a-z0-9-]{0,62}")


class IslandName:
    """What an island is called, for as long as it is in a run."""

    def __init__(self, given: str | None, state: Path) -> None:
        """The name that was given, or HELIOTROPE_NAME. Without one it is the machine's, with what tells this
        key from others: an island that comes back has the name that it had.

        :raises HelioError: HELIO-1006 when it cannot be one, HELIO-3002 … when it cannot be kept"""
        self._lock: IO[str] | None = None
        self.text = given or os.environ.get("HELIOTROPE_NAME") or self._first_free(state)
        if _NAME.fullmatch(self.text) is None:
            raise HelioError(
                "HELIO-1006",
                f"{self.text!r} is no name for an island.",
                "Use up to 63 lower-case letters, digits and dashes.",
            )

    def release(self) -> None:
        """Another island may have it."""
        if self._lock is not None:
            self._lock.close()

    def _first_free(self, state: Path) -> str:
        """Several islands may run at once: each holds a file of its name, until its process ends."""
        host = re.sub("[^a-z0-9]+", "-", socket.gethostname().lower()).strip("-")[:40]
        key = kept_identity(key_file(state)).public_key
        own = f"{host or 'island'}-{sha256(key.encode()).hexdigest()[:4]}"
        for number in count(1):
            name = own if number == 1 else f"{own}-{number}"
            file = state / "islands" / f"{name}.lock"
            try:
                file.parent.mkdir(parents=True, exist_ok=True)
                lock = file.open("w")
            except OSError as error:
                raise explain_os_error(error, f"write {file}") from None
            try:
                flock(lock, LOCK_EX | LOCK_NB)
            except OSError:
                lock.close()
                continue
            self._lock = lock
            return name
        raise AssertionError("there are always more numbers")


def key_file(state: Path) -> Path:
    """The island's private key. `train` sets HELIOTROPE_KEY_FILE to keep it out of the run folder."""
    return Path(os.environ.get("HELIOTROPE_KEY_FILE") or state / "island.key")


def state_folder(given: str | Path | None) -> Path:
    """The folder that was given, or HELIOTROPE_STATE, or the one of Heliotrope's islands on Node."""
    folder = given or os.environ.get("HELIOTROPE_STATE") or os.environ.get("HELIOTROPE_HOME")
    if folder:
        return Path(folder)
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "heliotrope"
