"""`heliotrope-island`: joins a run with the built-in PyTorch trainer. Needs no user code."""

from __future__ import annotations

import argparse
import codecs
import os
import signal
import sys
import threading
from pathlib import Path

from heliotrope import _platform, _toolchain
from heliotrope.errors import HelioError, explain_import_error
from heliotrope.version import VERSION


def main() -> None:
    """Run the command and exit: 0 when the run ends, 130 when interrupted, or the error's exit status."""
    _platform.use_utf8_output()
    _toolchain.avoid_unusable_triton()
    arguments = _parser().parse_args()
    # Container runtimes and job schedulers send SIGTERM. Handle it like Ctrl-C.
    _platform.handle_stop_signals(signal.default_int_handler)
    is_first = os.environ.get("RANK", "0") == "0"
    try:
        status = _join(arguments)
    except HelioError as error:
        if is_first:
            print(f"error {error.code}: {error}", file=sys.stderr)
        status = error.exit_status
    except KeyboardInterrupt:
        if is_first:
            print("stopped; run the same command to rejoin", file=sys.stderr)
        status = 130
    sys.exit(status)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="heliotrope-island",
        description="Python island (worker) for a Heliotrope run. Use torchrun for multiple ranks.",
    )
    parser.add_argument("--version", action="version", version=VERSION)
    join = parser.add_subparsers(required=True, metavar="COMMAND").add_parser(
        "join",
        help="train in a run until it ends",
        description="Trains the run's model on the run's data. No training script is needed.",
        epilog="Multiple GPUs: torchrun --nproc-per-node gpu -m heliotrope join",
    )
    join.add_argument(
        "link",
        nargs="?",
        help="invitation link (default: HELIOTROPE_INVITATION, which keeps it out of the process list)",
    )
    join.add_argument("--invitation-file", type=Path, metavar="FILE", help="read the invitation from a file")
    join.add_argument("--name", help="the island's name in the run; use the same name to rejoin")
    join.add_argument(
        "--device",
        choices=("cuda", "xpu", "mps", "cpu"),
        help="device to train on (default: the fastest available)",
    )
    join.add_argument("--threads", type=_positive_int, help="number of CPU threads (default: all)")
    join.add_argument("--data", metavar="PATH", help="train on local files, which are never uploaded")
    join.add_argument("--site", metavar="FILE", help="site file (site.yaml) with the energy policy to follow")
    join.add_argument("--state", metavar="FOLDER", help="folder for the island's key and checkpoints")
    timeout = join.add_mutually_exclusive_group()
    timeout.add_argument(
        "--reconnect-timeout",
        type=_positive_int,
        default=3600,
        metavar="SECONDS",
        help="how long to retry an unreachable host (default: 3600)",
    )
    # The launch files of 0.7.0 have this name.
    timeout.add_argument("--patience", dest="reconnect_timeout", type=_positive_int, help=argparse.SUPPRESS)
    join.add_argument(
        "--allow-unmasked", action="store_true", help="send updates of --data without masks or noise"
    )
    join.add_argument("--no-evaluate", action="store_true", help="do not evaluate the model on held-out data")
    join.add_argument(
        "--compile",
        action=argparse.BooleanOptionalAction,
        help="use torch.compile, which needs a warm-up (default: on a GPU, if the run repays it)",
    )
    join.add_argument(
        "--exact", action="store_true", help="use the run's precision and never quantize the base model"
    )
    join.add_argument("--exit-on-stdin-close", action="store_true", help="stop when stdin is closed")
    join.add_argument("--quiet", action="store_true", help="print only errors")
    return parser


def _positive_int(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return number


def _stop_with_parent() -> None:
    """Stop when stdin closes, which means that the parent process has exited."""

    def wait() -> None:
        _platform.wait_for_end_of_stdin()
        _platform.interrupt_main_thread()

    threading.Thread(target=wait, daemon=True).start()


def _join(arguments: argparse.Namespace) -> int:
    if arguments.exit_on_stdin_close:
        _stop_with_parent()
    try:
        from heliotrope.builtin.run import Request, run_island
    except (ImportError, OSError) as error:
        raise explain_import_error(error) from None
    ending = run_island(
        Request(
            link=_link(arguments),
            name=arguments.name,
            device=arguments.device,
            threads=arguments.threads,
            data=arguments.data,
            site=arguments.site,
            state=arguments.state,
            reconnect_timeout_s=arguments.reconnect_timeout,
            evaluates=not arguments.no_evaluate,
            allows_unmasked=arguments.allow_unmasked,
            compile=arguments.compile,
            quiet=arguments.quiet,
            exact=arguments.exact,
        )
    )
    return 1 if ending == "failed" else 0


def _text_of(content: bytes) -> str:
    """Windows PowerShell's `>` writes UTF-16, and Notepad may start UTF-8 with a byte order mark."""
    return content.decode("utf-16" if content.startswith(codecs.BOM_UTF16_LE) else "utf-8-sig")


def _link(arguments: argparse.Namespace) -> str:
    link: str | None = arguments.link or os.environ.get("HELIOTROPE_INVITATION")
    if arguments.invitation_file is not None:
        try:
            link = _text_of(arguments.invitation_file.read_bytes()).strip()
        except (OSError, UnicodeDecodeError) as error:
            raise HelioError(
                "HELIO-1006",
                f"The invitation file cannot be read: {error}.",
                "Pass a file that contains the link.",
            ) from None
    if not link:
        raise HelioError(
            "HELIO-1006",
            "No invitation was given.",
            "Pass the link that `heliotrope invite` prints, or set HELIOTROPE_INVITATION.",
        )
    return link
