"""Finds the `heliotrope` program, and is the `heliotrope` command of a wheel that includes it."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path

from heliotrope import _platform
from heliotrope.errors import HelioError

_PACKAGE = Path(__file__).resolve().parents[1]
# The program's folder and entry point: in a wheel (see hatch_build.py), in an installed program that has
# added this package to Python's path, and in a clone.
_AROUND = _PACKAGE.parent.parent.parent
_PLACES = (
    (_PACKAGE / "_app", "dist/cli/main.js"),
    (_AROUND, "src/cli/main.ts" if (_AROUND / "tsconfig.json").is_file() else "dist/cli/main.js"),
)
_NODE = "node_modules/node/bin/node" + (".exe" if _platform.IS_WINDOWS else "")
# See bin/runtime.mjs.
_DOWNLOADED_NODE = _NODE.replace("node_modules/node", ".runtime/*/node-26")
# As in package.json.
_MIN_NODE = (26, 10)
# As in the extras of pyproject.toml.
_MIN_TORCH = (2, 9)
_COMMANDS_WITH_PYTORCH = {"chat", "doctor", "eval", "join", "provide", "quickstart", "sample", "train"}


def find_program(purpose: str) -> list[str]:
    """The words that start the program: HELIOTROPE_COMMAND, else this package's copy, else the one on PATH.

    :param purpose: the subject of the error's sentence
    :raises HelioError: HELIO-1006 if there is none
    """
    named = os.environ.get("HELIOTROPE_COMMAND")
    words = (None if named else _own_program()) or _platform.find_command(named or "heliotrope")
    if words is None:
        raise HelioError(
            "HELIO-1006",
            f"{purpose} needs the command `{named or 'heliotrope'}`, which was not found.",
            with_shipped_paths("Install it (docs/start/install.md), or set HELIOTROPE_COMMAND."),
        )
    return words


def find_island() -> list[str]:
    """Like :func:`find_program`. An island needs no ONNX Runtime, and can use an installed Node.

    :raises HelioError: HELIO-1006 if there is no Node to run it
    """
    places = [] if os.environ.get("HELIOTROPE_COMMAND") else _PLACES
    for folder, entry in ((folder, entry) for folder, entry in places if (folder / entry).is_file()):
        own = (*folder.glob(_NODE), *folder.glob(_DOWNLOADED_NODE))
        if node := next(iter(own), None) or _installed_node():
            return _command(node, folder / entry)
        if _platform.find_command("heliotrope") is None:
            raise HelioError(
                "HELIO-1006",
                f"Joining a run needs Node {_MIN_NODE[0]}.{_MIN_NODE[1]} or later on rank 0, "
                "and there is none on PATH.",
                "Install this platform's wheel, which includes Node, or Node: https://nodejs.org/download",
            )
    return find_program("Joining a run")


def _installed_node() -> Path | None:
    node = shutil.which("node")
    if node is None:
        return None
    version = subprocess.run([node, "--version"], capture_output=True, text=True).stdout
    return Path(node) if tuple(map(int, re.findall(r"\d+", version))) >= _MIN_NODE else None


def with_shipped_paths(text: str) -> str:
    """Makes the paths of manual pages and schemas absolute, because they are inside the package."""

    def rewrite(match: re.Match[str]) -> str:
        files = (folder / match[0] for folder, _ in _PLACES)
        return str(next(filter(Path.is_file, files), match[0]))

    return re.sub(r"(?<![\w/\\.-])(docs/\w+/[\w-]+\.md|schema/\w+\.schema\.json)", rewrite, text)


def _own_program() -> list[str] | None:
    for folder, entry in _PLACES:
        if all((folder / name).exists() for name in (entry, _NODE, "node_modules/onnxruntime-node")):
            return _command(folder / _NODE, folder / entry)
    return None


def _command(node: Path, entry: Path) -> list[str]:
    return [str(node), "--disable-warning=ExperimentalWarning", str(entry)]


def node_environment() -> dict[str, str]:
    """A run starts several processes, which would otherwise each compile the same files."""
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    cached = {"NODE_COMPILE_CACHE": os.path.join(cache, "heliotrope", "node")} if os.path.isabs(cache) else {}
    return {**cached, **os.environ}


def _hub_login(command: str) -> dict[str, str]:
    """huggingface_hub renews a browser login in its file, and also knows Colab's secrets."""
    if command not in ("train", "serve", "export") or "HF_TOKEN" in os.environ:
        return {}
    try:
        from huggingface_hub import constants, get_token
    except ImportError:
        return {}
    token = None if constants.HF_HUB_DISABLE_IMPLICIT_TOKEN else get_token()
    return {"HF_TOKEN": token} if token and not os.path.exists(constants.HF_TOKEN_PATH) else {}


def program_environment(command: str) -> dict[str, str]:
    """The environment in which the program uses this Python's PyTorch, unless HELIOTROPE_PYTHON is set.

    The program falls back to its managed install if this PyTorch fails its self-test, as a CPU build does on
    a GPU. Prints what to install if `command` may need PyTorch, and this one is unusable.
    """
    environment = {**node_environment(), **_hub_login(command)}
    if "HELIOTROPE_PYTHON" in environment:
        return environment
    try:
        version = metadata.version("torch")
    except metadata.PackageNotFoundError:
        return environment
    is_old = tuple(map(int, re.findall(r"\d+", version)[:2])) < _MIN_TORCH
    missing = [f'"torch>={_MIN_TORCH[0]}.{_MIN_TORCH[1]}"'] if is_old else []
    missing += [name for name in ("numpy", "safetensors") if find_spec(name) is None]
    if not missing:
        # The second variable says that the user has not chosen this Python.
        environment["HELIOTROPE_PYTHON"] = environment["HELIOTROPE_WHEEL_PYTHON"] = sys.executable
    elif command in _COMMANDS_WITH_PYTORCH:
        print(
            f"warning: PyTorch {version} in {sys.prefix} is not used. "
            f"To use this environment: pip install {' '.join(missing)}",
            file=sys.stderr,
        )
    return environment


def main() -> None:
    """Become the program. Neither HELIOTROPE_COMMAND nor PATH applies, because they may name this command."""
    program = _own_program()
    if program is None:
        sys.exit(f"error: {_PACKAGE} lacks the files of the program. Install the package again.")
    arguments = sys.argv[1:]
    environment = program_environment(arguments[0] if arguments else "")
    if not _platform.IS_WINDOWS:
        os.execve(program[0], [*program, *arguments], environment)
    # The console sends Ctrl-C to the program too, which must be left to write its checkpoint.
    signal.signal(signal.SIGINT, lambda *_: None)
    _platform.handle_stop_signals(lambda *_: None)
    sys.exit(subprocess.call([*program, *arguments], env=environment))
