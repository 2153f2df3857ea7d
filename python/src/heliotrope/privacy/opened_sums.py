"""The durable record of the secure sums that a site helped to open.

Two opened sums that include the same round of a site would reveal an update by their difference.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path

from heliotrope.errors import HelioError, explain_os_error
from heliotrope.privacy.durable import replace_durably


class OpenedSums:
    def __init__(self, key_folder: Path, run: str, own_key: str) -> None:
        """Raises HELIO-3001 if the record is damaged, or HELIO-3002 to 3004 if it cannot be read."""
        name = sha256(f"{run} {own_key}".encode()).hexdigest()[:32]
        self._file = key_folder / "opened-sums" / f"{name}.json"
        self._rounds: dict[str, int] = {}
        try:
            self._rounds = json.loads(self._file.read_bytes())["rounds"]
            if not all(type(n) is int and n >= 0 for n in self._rounds.values()):
                raise ValueError("an invalid round")
        except FileNotFoundError:
            pass
        except OSError as error:
            raise explain_os_error(error, f"read {self._file}") from None
        except ValueError, TypeError, KeyError, AttributeError:
            raise HelioError(
                "HELIO-3001",
                f"{self._file}, the record of the secure sums that this site helped to open, is damaged.",
                "Restore it from a backup, or ask the host to start a new run.",
            ) from None

    def last_round(self, fragment: int, key: str) -> int:
        """The latest round of the site with this key that was in an opened sum; 0 if none was."""
        return self._rounds.get(f"{fragment} {key}", 0)

    def record(self, fragment: int, rounds: Mapping[str, int]) -> None:
        """Store each contributor's round, by its key. Call this before helping to open their sum."""
        self._rounds |= {f"{fragment} {key}": round for key, round in rounds.items()}
        try:
            replace_durably(self._file, json.dumps({"rounds": self._rounds, "answering": None}).encode())
        except OSError as error:
            raise explain_os_error(error, f"write {self._file}") from None
