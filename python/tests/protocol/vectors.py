"""Loads `src/exchange/protocol/vectors`, the test vectors for every implementation."""

import base64
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

_FOLDER = Path(__file__).parents[3] / "src/exchange/protocol/vectors"


def vectors(name: str) -> Any:
    return json.loads((_FOLDER / f"{name}.json").read_text())


@dataclass(frozen=True)
class Line:
    """A text message or frame that one side sent."""

    side: Literal["island", "coordinator"]
    data: str | bytes


def session(name: str) -> list[Line | None]:
    """The recorded lines. None marks a reconnect."""
    return [_line(json.loads(line)) for line in (_FOLDER / f"{name}.jsonl").read_text().splitlines()]


def _line(line: dict[str, Any]) -> Line | None:
    if "cut" in line:
        return None
    if "text" in line:
        return Line(line["from"], line["text"])
    return Line(line["from"], base64.b64decode(line["frame"]) + bytes(line.get("zeros", 0)))
