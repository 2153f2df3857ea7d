"""The result of a run."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

from heliotrope.errors import HelioError
from heliotrope.program.arguments import PathName, option_words
from heliotrope.program.process import run


class Result(os.PathLike[str]):
    """A trained model. Pass it to `from_pretrained` as a path; LoRA adapters are merged into its weights."""

    def __init__(self, folder: Path, summary: Mapping[str, Any]) -> None:
        self._folder = folder
        self._summary = summary
        self._identity = _identity_of(folder)

    @property
    def folder(self) -> Path:
        """The model's folder, also after a later run has renamed it."""
        if self._identity is None or _identity_of(self._folder) == self._identity:
            return self._folder
        for folder in self._folder.parent.glob(f"{self._folder.name}-*"):
            if _identity_of(folder) == self._identity:
                return folder
        raise HelioError(
            "HELIO-1005",
            f"The run that was in {self._folder} has been moved or deleted.",
            "Load the model from its new path, or train it again.",
        )

    @property
    def summary(self) -> Mapping[str, Any]:
        """The run's `summary.json`, or a job's last status."""
        return self._summary

    def export(
        self, format: Literal["transformers", "peft", "gguf", "onnx"], out: PathName | None = None
    ) -> Path:
        """Run `heliotrope export`, and return the written path."""
        return Path(run(["export", str(self.folder), *option_words({"format": format, "out": out})])["out"])

    def __fspath__(self) -> str:
        return str(self.folder)

    # transformers converts a path with `str`.
    __str__ = __fspath__

    def __repr__(self) -> str:
        try:
            return f"Result({str(self.folder)!r})"
        except HelioError:
            return f"Result({str(self._folder)!r}, missing)"


def finished(result: Result, function: str) -> Result:
    """:raises HelioError: unless the run has reached its end"""
    summary = result.summary
    if summary["status"] == "finished":
        return result
    if diverged := summary.get("diverged"):
        raise HelioError("HELIO-2002", diverged["what"], diverged["remedy"])
    raise HelioError(
        "HELIO-5001" if summary["status"] == "failed" else "HELIO-5003",
        f"The run has not finished: {summary['reason'].rstrip('.')}.",
        resume_hint(function, result.folder),
    )


def resume_hint(function: str, folder: PathName) -> str:
    return f"To resume: heliotrope.{function}(resume={os.fspath(folder)!r})"


def _identity_of(folder: Path) -> str | None:
    try:
        return (folder / "run.id").read_text("utf-8")
    except OSError:
        return None
