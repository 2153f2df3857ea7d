"""`heliotrope-island`: trains in a run with our own loop, with no line of its user's."""

from __future__ import annotations

import argparse
import os
import signal
import sys
import threading
from pathlib import Path

from heliotrope.errors import HelioError
from heliotrope.version import VERSION


def main() -> None:
    """Ends the process: with 0 when the run is over, 130 when it was stopped, or the status of an error."""
    arguments = _parser().parse_args()
    # What stops containers, services and jobs is told as Ctrl-C is.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    is_first = os.environ.get("RANK", "0") == "0"
    try:
        status = _join(arguments)
    except HelioError as error:
        if is_first:
            print(f"error {error.code}: {error}", file=sys.stderr)
        status = error.exit_status
    except KeyboardInterrupt:
        if is_first:
            print("stopped; the same command joins again", file=sys.stderr)
        status = 130
    sys.exit(status)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="heliotrope-island",
        description="PyTorch islands of a Heliotrope run. Several ranks: start it with torchrun.",
    )
    parser.add_argument("--version", action="version", version=VERSION)
    join = parser.add_subparsers(required=True, metavar="COMMAND").add_parser(
        "join",
        help="train in a run until it is over",
        description="Trains the run's own model on the run's data: nothing else is needed.",
        epilog="Several GPUs: torchrun --nproc-per-node gpu -m heliotrope join",
    )
    join.add_argument(
        "link", nargs="?", help="the invitation; default: HELIOTROPE_INVITATION, which nobody else sees"
    )
    join.add_argument("--invitation-file", type=Path, metavar="FILE", help="read the invitation from a file")
    join.add_argument("--name", help="this island's name in the run, the same whenever it comes back")
    join.add_argument("--device", choices=("cuda", "mps", "cpu"), help="default: the best that is there")
    join.add_argument("--threads", type=_count, help="of the processor; default: all")
    join.add_argument("--data", type=Path, metavar="PATH", help="train on this text, which stays here")
    join.add_argument("--site", type=Path, metavar="FILE", help="site.yaml, whose rules the island keeps")
    join.add_argument("--state", type=Path, metavar="FOLDER", help="where its key and checkpoints are kept")
    join.add_argument(
        "--patience", type=_count, default=3600, metavar="SECONDS", help="how long to look for the host"
    )
    join.add_argument("--no-evaluate", action="store_true", help="do not measure the model on held-out data")
    join.add_argument("--compile", action="store_true", help="torch.compile: faster after a minute or two")
    join.add_argument("--parent", action="store_true", help="stop when stdin is closed")
    join.add_argument("--quiet", action="store_true", help="say only what is wrong")
    return parser


def _count(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError("it must be at least 1")
    return number


def _stop_with_parent() -> None:
    """Whoever started it holds the other end of stdin."""

    def wait() -> None:
        sys.stdin.buffer.read()
        os.kill(os.getpid(), signal.SIGINT)

    threading.Thread(target=wait, daemon=True).start()


def _join(arguments: argparse.Namespace) -> int:
    if arguments.parent:
        _stop_with_parent()
    try:
        from heliotrope.ours.run import Request, run_island
    except ModuleNotFoundError as error:
        raise HelioError(
            "HELIO-2003",
            f"{error.name} is not installed here.",
            "Install it: pip install torch safetensors",
        ) from None
    ending = run_island(
        Request(
            link=_link(arguments),
            name=arguments.name,
            device=arguments.device,
            threads=arguments.threads,
            data=arguments.data,
            site=arguments.site,
            state=arguments.state,
            patience_s=arguments.patience,
            evaluates=not arguments.no_evaluate,
            compile=arguments.compile,
            quiet=arguments.quiet,
        )
    )
    return 1 if ending == "failed" else 0


def _link(arguments: argparse.Namespace) -> str:
    link: str | None = arguments.link or os.environ.get("HELIOTROPE_INVITATION")
    if arguments.invitation_file is not None:
        try:
            link = arguments.invitation_file.read_text().strip()
        except (OSError, UnicodeDecodeError) as error:
            raise HelioError(
                "HELIO-1006", f"The invitation cannot be read: {error}.", "Name the file that holds the link."
            ) from None
    if not link:
        raise HelioError(
            "HELIO-1006",
            "There is no invitation.",
            "Give the link that `heliotrope invite` prints, or set HELIOTROPE_INVITATION.",
        )
    return link
