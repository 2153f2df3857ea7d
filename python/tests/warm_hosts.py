"""Hosts in reused Node processes, like `startWarm` of `test/e2e/command.ts`. They skip Node's start.

A test that kills its host needs `tests.hosts.hosting`. The soak starts every host that way.
"""

from __future__ import annotations

import atexit
import json
import os
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

from tests.hosts import HANG_TIMEOUT_S, HELIOTROPE, MAIN, NODE, NOVEL, ROOT, TEXT_RUN, Host, hosting
from tests.soak import IS_SOAK


@cache
def _reuse_flags() -> list[str]:
    script = "require(process.argv[1]).REUSE_FLAGS.join(' ')"
    return subprocess.check_output([NODE, "-p", script, ROOT / "test/reuse-flags.ts"], text=True).split()


class _Server:
    """Runs one command at a time. Node's IPC channel has one JSON message per line."""

    def __init__(self) -> None:
        self._channel, theirs = socket.socketpair()
        with theirs:
            self.process = subprocess.Popen(
                [*HELIOTROPE[:-1], *_reuse_flags(), ROOT / "test/e2e/command-server.ts", MAIN],
                env={**os.environ, "NO_COLOR": "1", "NODE_CHANNEL_FD": str(theirs.fileno())},
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
            )
        self.replies = map(json.loads, self._channel.makefile("rb"))
        atexit.register(self.kill)

    def send(self, **request: Any) -> None:
        self._channel.sendall(json.dumps(request).encode() + b"\n")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


_idle: list[_Server] = []


class _Command:
    """A running command, with the methods of `Popen` that users of a `Host` call."""

    def __init__(self, folder: Path, *words: str) -> None:
        self.stdout = ""
        # The complete lines of stderr.
        self.said: list[str] = []
        self._status: int | None = None
        self._server = _idle.pop() if _idle else _Server()
        environment = {**os.environ, "NO_COLOR": "1", "HELIOTROPE_HOME": str(folder / "home")}
        self._server.send(args=words, cwd=str(folder), env=environment)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        rest = ""
        for reply in self._server.replies:
            if "status" in reply:
                _idle.append(self._server)
                self.stdout, self._status = reply["stdout"], reply["status"]
                return
            if reply["stream"] == "stderr":
                *lines, rest = (rest + reply["text"]).split("\n")
                self.said.extend(f"{line}\n" for line in lines)
        self._status = self._server.process.wait()

    def poll(self) -> int | None:
        return self._status

    def wait(self, timeout_s: float) -> int:
        self._reader.join(timeout_s)
        assert self._status is not None, f"it did not end:\n{''.join(self.said)}"
        return self._status

    def stop(self) -> None:
        if self._status is None:
            self._server.send(signal="SIGTERM")
            self._reader.join(20)
        if self._status is None:
            self._server.kill()


class _WarmHost(Host):
    def command(self, *words: str) -> str:
        command = _Command(self.folder, *words)
        assert command.wait(HANG_TIMEOUT_S) == 0, "".join(command.said)
        return command.stdout


@contextmanager
def _warm_hosting(folder: Path, run: Mapping[str, Any] = TEXT_RUN) -> Iterator[Host]:
    (folder / "run.yaml").write_text(json.dumps(run))
    (folder / "excerpt.txt").write_text(NOVEL.read_text("utf-8")[:30_000], "utf-8")
    command = _Command(folder, "serve", "run.yaml", "--port", "0", "--no-lan")
    host = _WarmHost(folder, "", command, command.said)
    try:
        joined = re.search("'(http[^']+#invitation[^']+)'", host.until("#invitation"))
        assert joined is not None
        host.link = joined[1]
        yield host
    finally:
        command.stop()


# On Windows, Node's IPC channel is a named pipe with another protocol.
warm_hosting = hosting if IS_SOAK or sys.platform == "win32" else _warm_hosting
