"""The connection against a real `heliotrope serve`, over TLS with a self-signed certificate."""

import asyncio
import json
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from heliotrope.connection import CoordinatorConnection, InboundMessage, Incoming, Received, routes_of
from heliotrope.protocol.frames import Contribution
from heliotrope.protocol.hashes import content_hash
from heliotrope.protocol.identity import hello_text, new_identity, update_text
from heliotrope.protocol.invitation import read_link
from heliotrope.protocol.manifest import fragments_in, manifest_error
from heliotrope.protocol.messages import Hello, Welcome
from heliotrope.protocol.receipts import is_genuine
from heliotrope.protocol.versions import CAPABILITIES, OLDEST_PROTOCOL, PROTOCOL_VERSION
from tests.connection.coordinators import within_time
from tests.hosts import HELIOTROPE, ROOT, needs_host

RUN = {
    "data": str(ROOT / "data/austen/persuasion.txt"),
    "model": {"layers": 2, "width": 64, "heads": 4},
    "tokenizer": {"vocabularySize": 512},
    "context": 64,
    "batch": 4,
    "islands": 1,
    "outer": {"strategy": "fedavg", "innerSteps": 10, "fragments": 2},
    "stop": {"steps": 100},
}


@asynccontextmanager
async def serving(folder: Path) -> AsyncIterator[str]:
    """Start a host for one run and yield its invitation link."""
    (folder / "tiny.yaml").write_text(json.dumps(RUN))
    process = await asyncio.create_subprocess_exec(
        *HELIOTROPE,
        *("serve", "tiny.yaml", "--port", "0", "--tls", "self-signed", "--no-lan"),
        cwd=folder,
        env={**os.environ, "NO_COLOR": "1", "HELIOTROPE_HOME": str(folder / "home")},
        stderr=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.DEVNULL,
    )
    assert process.stderr is not None
    try:
        said = ""
        while (link := re.search("heliotrope join '(https:[^']+)'", said)) is None:
            line = await process.stderr.readline()
            assert line, f"it ended before it printed a link: {said}"
            said += line.decode()
        # Drain stderr, or the host would block on a full pipe.
        reading = asyncio.create_task(process.stderr.read())
        yield link[1]
        process.terminate()
        await reading
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


@needs_host
@within_time
async def test_an_island_joins_is_merged_and_gets_a_receipt(tmp_path: Path) -> None:
    identity = new_identity()
    async with serving(tmp_path) as text:
        link = read_link(text)
        async with CoordinatorConnection(routes_of(link), reconnect_timeout_s=10, log=print) as connection:

            async def until(kind: str) -> Any:
                """Skip ahead to the next message or transfer of this kind."""
                while True:
                    item: Incoming | str | None = await connection.next(20)
                    match item:
                        case InboundMessage(message) if message["kind"] == kind:
                            return message
                        case Received(content) if content["kind"] == kind:
                            return item
                        case "timeout" | None:
                            raise AssertionError(f"no {kind} came")

            challenge = await until("challenge")
            hello: Hello = {
                "kind": "hello",
                "protocol": PROTOCOL_VERSION,
                "oldest": OLDEST_PROTOCOL,
                "capabilities": list(CAPABILITIES),
                "island": "attic",
                "key": identity.public_key,
                "signature": identity.sign(hello_text(challenge["nonce"], challenge["run"], "attic")),
                "invitation": link.invitation,
                "software": "heliotrope-python 0",
                "threads": 1,
                "host": "process",
                "evaluates": False,
                "engine": {"device": "cpu", "onProcessor": []},
            }
            connection.send(hello)
            run = (await until("admitted"))["run"]
            connection.send({"kind": "resume", "run": None, "holds": [], "beginnings": connection.beginnings})
            welcome: Welcome = await until("welcome")
            assert manifest_error(welcome["manifest"], 2) is None
            fragments = fragments_in(welcome["manifest"])
            preparation = await until("preparation")
            assert json.loads(preparation.payload.tobytes())["kind"] == "text"
            parameters: list[memoryview] = []
            for number, fragment in enumerate(fragments):
                came = await until("global")
                assert came.content["fragment"] == number
                assert len(came.payload) == 4 * fragment.elements
                parameters.append(came.payload)
            connection.send({"kind": "ready", "restored": None})
            await until("start")

            connection.send({"kind": "due", "fragment": 0, "version": 0, "slackMs": 0})
            pull = await until("pull")
            payload = parameters[pull["fragment"]]
            name = content_hash(payload)
            contribution: Contribution = {
                "kind": "contribution",
                "fragment": pull["fragment"],
                "version": pull["version"],
                "round": 1,
                "steps": 10,
                "tokens": 10 * 4 * 64,
                "form": "parameters",
                "codec": "f32",
                "signature": "",
            }
            contribution["signature"] = identity.sign(update_text(run, contribution, name))
            await connection.transfer(contribution, payload, name)
            merged = await until("merged")
            assert merged.content["fragment"] == pull["fragment"]
            told = await until("receipt")
            assert is_genuine(told["receipt"], told["signature"], welcome["hostKey"])
            assert told["receipt"]["hash"] == name
            connection.send({"kind": "leaving", "reason": "stopped by its owner"})
