"""Client of the `heliotrope rules` subprocess, which applies the owner's energy policy and logs energy use.

Full islands use the same policy code. `src/cli/commands/rules.ts` documents the JSON Lines protocol.
"""

from __future__ import annotations

import asyncio
import json
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from heliotrope import _platform
from heliotrope.errors import HelioError
from heliotrope.program.command import find_program
from heliotrope.protocol.status import Status

# Timeout for reading the site file and its meters.
_START_S = 60.0
# Timeout for the final energy totals.
_SETTLE_S = 5.0
_MAX_LINE_BYTES = 2**20


class PolicyProcess:
    """One `heliotrope rules` process, which lives as long as the island."""

    def __init__(self, process: Process, changed: Callable[[], None], say: Callable[[str], None]) -> None:
        self._process = process
        self._changed = changed
        self._say = say
        self._settled: asyncio.Future[None] | None = None
        self._first: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.rest: Status | None = None
        self.duty_share = 1.0
        # Energy totals for this run. A change replaces the object, so callers can compare by identity.
        self.energy: Mapping[str, Any] | None = None
        # Forecast of the power that the site can spare for training.
        self.share: Mapping[str, Any] | None = None
        self._reading = asyncio.ensure_future(self._read())

    @classmethod
    async def of(cls, site: Path, changed: Callable[[], None], say: Callable[[str], None]) -> PolicyProcess:
        """Start the process.

        Raises HelioError if the site file is invalid or the Node CLI is not installed.
        """
        process = await asyncio.create_subprocess_exec(
            *find_program(f"Applying the site file {site}"),
            "policy",
            "watch",
            str(site),
            stdin=PIPE,
            stdout=PIPE,
            limit=_MAX_LINE_BYTES,
            **_platform.own_process_group(),
        )
        owner = cls(process, changed, say)
        await asyncio.wait_for(owner._first, _START_S)
        return owner

    def begin(self, run: str, island: str) -> None:
        self._send({"begin": {"run": run, "island": island}})

    def trained(self, tokens: int, compute_s: float) -> None:
        self._send({"trained": {"tokens": tokens, "computeMs": 1000 * compute_s}})

    def planned(self, plan: Mapping[str, Any] | None) -> None:
        self._send({"plan": plan})

    async def settle(self, rest: Status | None) -> None:
        self._settled = asyncio.get_running_loop().create_future()
        self._send({"settle": rest})
        done, _ = await asyncio.wait([self._settled], timeout=_SETTLE_S)
        if not done:
            self._say("the energy log did not respond; recent energy use will be in the next report")

    async def close(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), _SETTLE_S)
        except TimeoutError:
            self._process.kill()
        self._reading.cancel()

    def _send(self, line: Mapping[str, Any]) -> None:
        if self._process.returncode is None and self._process.stdin is not None:
            self._process.stdin.write(json.dumps(line, separators=(",", ":")).encode() + b"\n")

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            self._on_message(json.loads(line))
        if not self._first.done():
            # The subprocess has already printed its error to stderr.
            self._first.set_exception(
                HelioError(
                    "HELIO-1011", "The site file's energy policy could not be loaded.", "See the error above."
                )
            )
            return
        # Stop training: without the subprocess, the owner's policy cannot be enforced.
        self.rest = {
            "state": "away",
            "reason": "rules-lost",
            "next": {"what": "The process that applies the owner's energy policy has exited.", "atS": None},
            "fix": None,
        }
        self._changed()

    def _on_message(self, message: Mapping[str, Any]) -> None:
        if "rules" in message:
            rules = message["rules"]
            self.rest, self.duty_share, self.share = rules["rest"], rules["dutyShare"], rules["share"]
            if not self._first.done():
                self._first.set_result(None)
            self._changed()
        if "energy" in message:
            self.energy = message["energy"]
        if "say" in message:
            self._say(message["say"])
        if "settled" in message and self._settled is not None and not self._settled.done():
            self._settled.set_result(None)
