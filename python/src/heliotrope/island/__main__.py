"""Entry point of the exchange process, which runs networking, codecs and the state machine beside training.

:class:`heliotrope.island.process.ExchangeProcess` starts it and passes it one end of a pipe.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys

from heliotrope import _platform
from heliotrope.connection import CoordinatorConnection, routes_of
from heliotrope.connection.base_cache import BaseCache
from heliotrope.errors import HelioError
from heliotrope.island.calls import Options
from heliotrope.island.governor import EnergyGovernor
from heliotrope.island.leave_reason import leave_reason
from heliotrope.island.naming import key_file
from heliotrope.island.policy_process import PolicyProcess
from heliotrope.island.session import Session
from heliotrope.island.shared_memory import SharedCounters
from heliotrope.island.trainer_port import TrainerLeftError, TrainerPort
from heliotrope.protocol.identity import load_or_create_identity
from heliotrope.protocol.invitation import read_link


async def run(pipe: _platform.Pipe, board: SharedCounters) -> None:
    options: Options = pipe.recv()
    trainer = TrainerPort(pipe, os.getppid())

    def say(sentence: str) -> None:
        if not options.quiet:
            print(f"{options.name}: {sentence}", file=sys.stderr, flush=True)

    def over(reason: str, error: HelioError | None = None) -> None:
        trainer.over(reason, error)
        board.asks = True

    try:
        link = read_link(options.link)
        identity = load_or_create_identity(key_file(options.state))
        connection = CoordinatorConnection(
            routes_of(link),
            reconnect_timeout_s=options.reconnect_timeout_s,
            log=say,
            bases=BaseCache(options.state / "bases"),
        )
    except HelioError as error:
        return over("failed", error)
    policy = None
    session = None
    try:
        if options.site is not None:
            policy = await PolicyProcess.of(options.site, connection.wake, say)
        governor = EnergyGovernor(policy)
        session = Session(options, identity, link, connection, trainer, board, governor, say)
        say(f"joining {link.addresses[0]}")
        ending = await session.run()
        over(ending)
        say(f"the run is over for this island: {ending}")
    except TrainerLeftError as left:
        if session is not None:
            await session.leave(left.reason)
    except HelioError as error:
        if session is not None:
            await session.leave(leave_reason(error))
        over("failed", error)
    except Exception as error:
        if session is not None:
            await session.leave(leave_reason(error))
        over(
            "failed",
            HelioError("HELIO-0000", f"The exchange process crashed: {error!r}.", "Please report it."),
        )
        raise
    finally:
        if session is not None:
            for sentence in session.summary:
                say(sentence)
            await session.close()
        if policy is not None:
            await policy.close()
        connection.close()
        await connection.wait_closed()


def main() -> None:
    # The training process handles stop signals and shuts this process down cleanly. Slurm signals both.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    _platform.handle_stop_signals(signal.SIG_IGN)
    _platform.use_utf8_output()
    pipe, board = _platform.inherited(*sys.argv[1:])
    asyncio.run(run(pipe, SharedCounters(board)))


if __name__ == "__main__":
    main()
