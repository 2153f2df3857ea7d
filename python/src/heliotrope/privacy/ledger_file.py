"""The files of the privacy ledger, which full islands and `heliotrope site budget` share.

`ledger.jsonl` is append-only. `ledger.head` holds the length and hash of its confirmed part, so that a
truncated or edited ledger is noticed.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Annotated, Any, Literal, NotRequired, TypedDict, cast

from heliotrope.errors import HelioError, explain_os_error
from heliotrope.privacy.durable import replace_durably, write_from
from heliotrope.protocol.frames import Counter
from heliotrope.protocol.schema import Limits, Malformed, checker

Entry = Mapping[str, Any]

_LOCK_TIMEOUT_S = 30
_Amount = Annotated[float, Limits(0)]


class _Data(TypedDict):
    kind: Literal["data"]
    id: str
    paths: list[str]


class _Cap(TypedDict):
    kind: Literal["cap"]
    id: str
    data: str | None
    epsilon: _Amount | None
    delta: Annotated[float, Limits(5e-324, 1)]


class _Release(TypedDict):
    id: str
    run: str
    key: str
    data: str


class _Round(_Release):
    kind: Literal["round"]
    round: Counter
    noise: _Amount
    hasStepNoise: NotRequired[bool]


class _Steps(_Release):
    kind: Literal["steps"]
    noise: _Amount
    rate: _Amount
    steps: Counter


class _Answer(_Release):
    kind: Literal["answer"]
    noise: _Amount
    steps: Counter


class _Plain(_Release):
    kind: Literal["plain"]


class LedgerFile:
    """One folder's ledger, valid while :func:`locked_ledger` holds its lock."""

    def __init__(self, folder: Path) -> None:
        self._file, self._head = folder / "ledger.jsonl", folder / "ledger.head"
        content = self._file.read_bytes() if self._file.exists() else b""
        # A last line without its end is a torn write, after which nothing was released.
        self._content = content[: content.rfind(b"\n") + 1]
        try:
            if self._file.exists() or self._head.exists():
                head = json.loads(self._head.read_bytes())
                if sha256(self._content[: head["bytes"]]).hexdigest() != head["sha256"]:
                    raise ValueError("the hash differs")
            check = checker(_Data | _Cap | _Round | _Steps | _Answer | _Plain)
            self.entries = [cast(Entry, check(json.loads(line))) for line in self._content.splitlines()]
        except (FileNotFoundError, ValueError, TypeError, KeyError, Malformed):
            raise HelioError(
                "HELIO-3001",
                f"The privacy ledger {self._file} is damaged, or was written by a later version.",
                f"Upgrade Heliotrope, or restore {folder} from a backup. It is never reset.",
            ) from None

    def append(self, entries: Sequence[Entry]) -> None:
        if not self._head.exists():
            self._write_head()
        lines = "".join(f"{json.dumps(entry, separators=(',', ':'))}\n" for entry in entries).encode()
        write_from(self._file, len(self._content), lines)
        self._content += lines
        self._write_head()

    def _write_head(self) -> None:
        head = {"bytes": len(self._content), "sha256": sha256(self._content).hexdigest()}
        replace_durably(self._head, json.dumps(head).encode())


@contextmanager
def locked_ledger(folder: Path) -> Iterator[LedgerFile]:
    """Read a ledger, and exclude other processes until the block ends.

    :raises HelioError: HELIO-3001 if it is damaged, HELIO-3002 to 3004 on a file system error
    """
    try:
        folder.mkdir(parents=True, exist_ok=True)
        # Node.js has no other file lock that is released when a process is killed.
        with closing(sqlite3.connect(folder / "ledger.lock", _LOCK_TIMEOUT_S, isolation_level=None)) as lock:
            lock.execute("BEGIN EXCLUSIVE")
            yield LedgerFile(folder)
    except OSError as error:
        raise explain_os_error(error, f"write the privacy ledger in {folder}") from None
    except sqlite3.Error as error:
        raise HelioError(
            "HELIO-3004",
            f"Could not lock the privacy ledger in {folder}: {error}.",
            "Make the folder writable, or set HELIOTROPE_HOME, and run the same command again.",
        ) from None
