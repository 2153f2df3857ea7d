"""The owner's rules and energy books, kept by `heliotrope rules`: the same code that a Node island lives by.

The two talk in lines of JSON; docs/protocol of it stands in `src/cli/commands/rules.ts`.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.protocol.standing import Standing

# How long it may take to read a site and its meters.
_START_S = 60.0
# How long the end of a run waits for the last figures.
_SETTLE_S = 5.0
_LONGEST_LINE_BYTES = 2**20


class Owner:
    """One process of `heliotrope rules`, for as long as the island runs."""

    def __init__(self, process: Process, changed: Callable[[], None], say: Callable[[str], None]) -> None:
        self._process = process
        self._changed = changed
        self._say = say
        self._settled: asyncio.Future[None] | None = None
        self._first: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.rest: Standing | None = None
        self.duty_share = 1.0
        # Sums of what the machine has used for this run; another object whenever they are others.
        self.energy: Mapping[str, Any] | None = None
        # What its home expects to have for training.
        self.share: Mapping[str, Any] | None = None
        self._reading = asyncio.ensure_future(self._read())

    @classmethod
    async def of(cls, site: Path, changed: Callable[[], None], say: Callable[[str], None]) -> Owner:
        """:raises HelioError: when the site's file is wrong, or Heliotrope for Node is not installed"""
        command = os.environ.get("HELIOTROPE_COMMAND", "heliotrope")
        if shutil.which(command.split()[0]) is None:
            raise HelioError(
                "HELIO-1006",
                f"The rules of {site} are kept by the command `{command}`, which is not here.",
                "Install it (docs/start/install.md), or name it in HELIOTROPE_COMMAND.",
            )
        process = await asyncio.create_subprocess_exec(
            *command.split(),
            "rules",
            str(site),
            stdin=PIPE,
            stdout=PIPE,
            limit=_LONGEST_LINE_BYTES,
            process_group=0,
        )
        owner = cls(process, changed, say)
        await asyncio.wait_for(owner._first, _START_S)
        return owner

    def begin(self, run: str, island: str) -> None:
        self._tell({"begin": {"run": run, "island": island}})

    def trained(self, tokens: int, compute_s: float) -> None:
        self._tell({"trained": {"tokens": tokens, "computeMs": 1000 * compute_s}})

    def planned(self, plan: Mapping[str, Any] | None) -> None:
        self._tell({"plan": plan})

    async def settle(self, rest: Standing | None) -> None:
        self._settled = asyncio.get_running_loop().create_future()
        self._tell({"settle": rest})
        done, _ = await asyncio.wait([self._settled], timeout=_SETTLE_S)
        if not done:
            self._say("the energy books did not answer; what was used lately is in the next figures")

    async def close(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), _SETTLE_S)
        except TimeoutError:
            self._process.kill()
        self._reading.cancel()

    def _tell(self, line: Mapping[str, Any]) -> None:
        if self._process.returncode is None and self._process.stdin is not None:
            self._process.stdin.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            self._hear(json.loads(line))
        if not self._first.done():
            # What was wrong it has said itself, on stderr.
            self._first.set_exception(
                HelioError("HELIO-1011", "The owner's rules could not be read.", "See the error above.")
            )
            return
        # Without its rules it trains no more: nobody could stop it.
        self.rest = {
            "state": "away",
            "reason": "rules-lost",
            "next": {"what": "The process that keeps its owner's rules has ended.", "atS": None},
            "fix": None,
        }
        self._changed()

    def _hear(self, news: Mapping[str, Any]) -> None:
        if "rules" in news:
            rules = news["rules"]
            self.rest, self.duty_share, self.share = rules["rest"], rules["dutyShare"], rules["share"]
            if not self._first.done():
                self._first.set_result(None)
            self._changed()
        if "energy" in news:
            self.energy = news["energy"]
        if "say" in news:
            self._say(news["say"])
        if "settled" in news and self._settled is not None and not self._settled.done():
            self._settled.set_result(None)
