"""Rewrites the command-line options in the program's errors as arguments of the Python functions."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any

# For each command, the options that are arguments of a function. `model` and `data` are run-file keys.
_ARGUMENTS = {
    "train": ("resume", "runs", "device", "engine", "model", "data"),
    "serve": ("resume", "runs", "host", "port", "model", "data"),
    "runs": ("budget", "deadline", "host", "runs", "local", "out", "model", "data"),
    "export": ("format", "out"),
    "predict": ("data",),
    "eval": ("data",),
}
# The values that a message may suggest: a number or address, a placeholder, a device or an engine.
_SUGGESTED = r"\d+(?:\.\d+)*|[A-Z]{2,}|cpu|cuda|mps|rocm|xpu|webgpu|embedded|pytorch"
_OPTION = r""" --(\w+) (?:'([^'`]*)'|"([^"`]*)"|([^\s`'"]+))"""
# After another command, the options of a sentence may be that command's.
_KEPT = r"`heliotrope\.[^`]*`|(?:`[^`]*`|\bheliotrope [a-z]).*?(?:\.\s|$)"


def in_python_terms(text: str, arguments: Sequence[str], settings: Sequence[Mapping[str, Any]]) -> str:
    """`arguments` and `settings` are those of the `Process`. Options that go into `options` stay flags."""
    given = [word.partition("=")[2] for word in arguments if word.startswith("--")]
    for value in (layer.get(key) for layer in settings for key in ("model", "data")):
        given += [each for each in (value if isinstance(value, list) else [value]) if isinstance(each, str)]
    values = "|".join([*map(re.escape, sorted(filter(None, given), key=len, reverse=True)), _SUGGESTED])
    names = "|".join(_ARGUMENTS[arguments[0]])

    def rewrite(match: re.Match[str]) -> str:
        name = match["declared"] or match["name"]
        return f"`{_argument(name, match['value'])}`" if name else match[0]

    option = rf"(?<![\w/.-])--(?P<name>{names})(?![\w=-])(?: (?P<value>{values})(?![\w/-]))?"
    text = re.sub(rf"`heliotrope (train|serve)((?:{_OPTION})+)`", _call, text)
    return re.sub(rf"{_KEPT}|'--(?P<declared>{names}) <[^>]*>'|{option}", rewrite, text)


def with_keywords(text: str, keywords: Mapping[str, str]) -> str:
    """:param keywords: for each run-file key or `resume`, the name under which the caller has given it"""
    for key, name in keywords.items():
        text = re.sub(rf"^{re.escape(key)}(: {re.escape(key)})?(?=[: ])", name, text)
        # A key of one word may be a word of the sentence.
        if not re.fullmatch("[a-z]+", key):
            text = re.sub(rf"(?<![\w./\"]){re.escape(key)}(?!\.?\w)", name, text)
        text = text.replace(f"`{key}=`", f"`{name}=`")
    return text


def with_python_resume(line: str) -> str:
    """Rewrites the command in a line of the log that says how to resume."""

    def rewrite(match: re.Match[str]) -> str:
        run = match[3] if match[3][0] not in "'\"" else shlex.split(match[3])[0]
        return f"{match[1]}heliotrope.{match[2]}(resume={run!r})"

    return re.sub(
        r"""(o resume[\w ]*: )heliotrope (train|serve) --resume ('.*'|".*"|[^\s'"]+)$""", rewrite, line
    )


def _call(command: re.Match[str]) -> str:
    options = [(name, "".join(forms)) for name, *forms in re.findall(_OPTION, command[2])]
    if any(name not in _ARGUMENTS[command[1]] for name, _ in options):
        return command[0]
    return f"`heliotrope.{command[1]}({', '.join(_argument(*each) for each in options)})`"


def _argument(name: str, value: str | None) -> str:
    if value is None:
        return f"{name}="
    is_number = name in ("port", "budget") and re.fullmatch(r"-?[\d.]+", value)
    return f"{name}={value if is_number or re.fullmatch('[A-Z]+', value) else repr(value)}"
