"""`python -m heliotrope.engine RANKS`, started by Node. Several ranks run under torchrun."""

from __future__ import annotations

import os
import signal
import sys

from heliotrope import _toolchain
from heliotrope.engine.channel import Channel
from heliotrope.engine.server import serve
from heliotrope.engine.torchrun import LAUNCHER_RANK, RANK_ARGUMENT, launch


def main() -> None:
    address = os.environ.get("HELIOTROPE_ENGINE")
    if address is None or len(sys.argv) != 2:
        sys.exit("`heliotrope join --engine pytorch` starts this module. See also heliotrope-island.")
    # Node decides when to stop: it needs this process for the last upload and checkpoint. Ctrl-C reaches the
    # terminal's whole process group, and systemd sends SIGTERM to every process of a service.
    for name in ("SIGINT", "SIGTERM", "SIGHUP", "SIGBREAK"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_IGN)
    _toolchain.avoid_unusable_triton()
    if sys.argv[1] == RANK_ARGUMENT:
        serve(Channel(address, int(os.environ["RANK"])), is_distributed=True)
    elif sys.argv[1] == "1":
        serve(Channel(address, 0), is_distributed=False)
    else:
        launch(Channel(address, LAUNCHER_RANK), int(sys.argv[1]))


if __name__ == "__main__":
    main()
