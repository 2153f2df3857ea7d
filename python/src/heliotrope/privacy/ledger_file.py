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
_Hashes = Annotated[str, Limits(pattern="[0-9a-f]*")]
_Noise = Annotated[float, Limits(5e-324)]


class _Data(TypedDict):
    kind: Literal["data"]
    id: str
    paths: list[str]
    rows: _Hashes
    columns: _Hashes


class _Cap(TypedDict):
    kind: Literal["cap"]
    id: str
    atS: _Amount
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
    noise: _Noise
    hasStepNoise: NotRequired[bool]


class _Steps(_Release):
    kind: Literal["steps"]
    noise: _Noise
    rate: Annotated[float, Limits(0, 1)]
    steps: Counter


class _Answer(_Release):
    kind: Literal["answer"]
    noise: _Noise
    steps: Counter


class _Plain(_Release):
    kind: Literal["plain"]


class LedgerFile:
    """One folder's ledger."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file, self._head = folder / "ledger.jsonl", folder / "ledger.head"
        # The complete lines read or written so far.
        self._content = b""
        self.data_ids: set[str] = set()

    @contextmanager
    def locked(self) -> Iterator[Sequence[Entry]]:
        """Exclude other processes until the block ends, and yield the entries that they have added.

        :raises HelioError: HELIO-3001 if the ledger is damaged, HELIO-3002 to 3004 on a file system error
        """
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
            # Node.js has no other file lock that is released when a process is killed.
            lock = sqlite3.connect(
                self._folder / "ledger.lock", timeout=_LOCK_TIMEOUT_S, isolation_level=None
            )
            with closing(lock):
                lock.execute("BEGIN EXCLUSIVE")
                yield self._read_new()
        except OSError as error:
            raise explain_os_error(error, f"write the privacy ledger in {self._folder}") from None
        except sqlite3.Error as error:
            raise HelioError(
                "HELIO-3004",
                f"Could not lock the privacy ledger in {self._folder}: {error}.",
                "Make the folder writable, or set HELIOTROPE_HOME, and run the same command again.",
            ) from None

    def append(self, entries: Sequence[Entry]) -> None:
        """Returns once the entries are on the disk. Call it within :meth:`locked`."""
        if not self._content:
            self._write_head()
        lines = "".join(f"{json.dumps(entry, separators=(',', ':'))}\n" for entry in entries).encode()
        write_from(self._file, len(self._content), lines)
        self._advance(self._content + lines, entries)
        self._write_head()

    def _read_new(self) -> Sequence[Entry]:
        content = self._file.read_bytes() if self._file.exists() else b""
        # A last line without its end is a torn write, after which nothing was released.
        content = content[: content.rfind(b"\n") + 1]
        try:
            if self._content or self._file.exists() or self._head.exists():
                head = json.loads(self._head.read_bytes())
                is_confirmed = sha256(content[: head["bytes"]]).hexdigest() == head["sha256"]
                if not is_confirmed or not content.startswith(self._content):
                    raise ValueError("the content was changed")
            check = checker(_Data | _Cap | _Round | _Steps | _Answer | _Plain)
            lines = content[len(self._content) :].splitlines()
            entries = [cast(Entry, check(json.loads(line))) for line in lines]
        except FileNotFoundError, ValueError, TypeError, KeyError, Malformed:
            raise HelioError(
                "HELIO-3001",
                f"The privacy ledger {self._file} is damaged, or was written by a later version.",
                f"Upgrade Heliotrope, or restore {self._folder} from a backup. It is never reset.",
            ) from None
        self._advance(content, entries)
        return entries

    def _advance(self, content: bytes, entries: Sequence[Entry]) -> None:
        self._content = content
        self.data_ids |= {entry["id"] for entry in entries if entry["kind"] == "data"}

    def _write_head(self) -> None:
        head = {"bytes": len(self._content), "sha256": sha256(self._content).hexdigest()}
        replace_durably(self._head, json.dumps(head).encode())


def earlier_epsilon_in(state: Path) -> float:
    """ε of the queries that versions before 0.4.0 logged. They did not record the data, so it counts for all.

    :raises HelioError: HELIO-3001 if the log is damaged
    """
    file = state / "answered.jsonl"
    try:
        lines = file.read_bytes().splitlines() if file.exists() else []
        spent = [each for line in lines if line and (each := json.loads(line)["epsilon"]) is not None]
        if not all(type(each) in (int, float) and each >= 0 for each in spent):
            raise ValueError("an invalid epsilon")
        return float(sum(spent))
    except OSError, ValueError, TypeError, KeyError:
        raise HelioError(
            "HELIO-3001",
            f"{file}, the log of questions that this site has answered, cannot be read.",
            "Restore it from a backup, or repair its last line.",
        ) from None
