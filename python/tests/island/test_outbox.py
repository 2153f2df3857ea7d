"""An update is uploaded once, however often the coordinator requests it."""

from __future__ import annotations

import asyncio

from heliotrope.island.outbox import Outbox
from heliotrope.island.state import Contribute


def test_an_upload_is_in_flight_until_it_finishes() -> None:
    async def leave() -> None:
        outbox = Outbox()
        asked = Contribute(fragment=1, version=0, round=3, steps=10, tokens=100, was_read=False)
        there = asyncio.Event()

        async def send() -> None:
            await there.wait()

        sending = asyncio.ensure_future(outbox.leave(asked, send()))
        assert outbox.is_leaving(asked)
        there.set()
        await sending
        assert not outbox.is_leaving(asked)
        # After a reconnect the update is sent again, even if the old upload hangs.
        stuck = asyncio.ensure_future(outbox.leave(asked, asyncio.sleep(60)))
        await asyncio.sleep(0)
        outbox.welcomed([])
        assert not outbox.is_leaving(asked)
        stuck.cancel()

    asyncio.run(leave())
