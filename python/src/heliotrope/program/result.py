"""The result of a run."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from heliotrope.errors import HelioError
from heliotrope.program.arguments import PathName, option_words
from heliotrope.program.prediction import predictions_of
from heliotrope.program.process import Process, run

Format = Literal["transformers", "peft", "gguf", "onnx"]

_LOAD = "Load the model with transformers, as in AutoModelForCausalLM.from_pretrained(result)."
# What to do in place of the members of a Trainer or a model.
_INSTEAD = {
    "merge_and_unload": f"The adapters are already merged. {_LOAD}",
    **dict.fromkeys(("generate", "model"), _LOAD),
    **dict.fromkeys(("evaluate", "metrics", "state", "training_loss"), "The metrics are in result.summary."),
    "train": "The run has finished. To train on, pass model=result to heliotrope.train.",
}


class Result(os.PathLike[str]):
    """A trained model. Pass it to `from_pretrained` as a path; LoRA adapters are merged into its weights."""

    def __init__(self, folder: Path, summary: Mapping[str, Any]) -> None:
        self._folder = folder
        self._summary = summary
        self._identity = _identity_of(folder)
        # The `output_dir` and `hub_model_id` of the call.
        self._defaults: Mapping[str, Any] = {}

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

    def export(self, format: Format, out: PathName | None = None) -> Path:
        """Run `heliotrope export`, and return the written path."""
        return Path(run(["export", str(self.folder), *option_words({"format": format, "out": out})])["out"])

    def save_model(self, output_dir: PathName | None = None) -> Path:
        """Copy only the model's files, without the run's secrets and logs."""
        out = Path(self._given("output_dir", output_dir, "save_model('my-model')")).expanduser()
        return self.folder if out.resolve() == self.folder.resolve() else self.export("transformers", out)

    def save_pretrained(self, save_directory: PathName) -> Path:
        """As `save_model`."""
        return self.save_model(save_directory)

    def push_to_hub(
        self, repo_id: str | None = None, *, private: bool = True, token: str | None = None
    ) -> str:
        """Upload the model's files and card, and return the URL."""
        repo = self._given("hub_model_id", repo_id, "push_to_hub('OWNER/NAME')")
        words = ["export", str(self.folder), *option_words({"push": repo, "public": private is False})]
        process = Process(words, variables={"HF_TOKEN": token} if isinstance(token, str) else None)
        process.wait()
        return str(process.result()["url"])

    def predict(self, data: Any) -> list[dict[str, Any]]:
        """Each text's, image's or row's `prediction`, with a classifier's `probabilities`."""
        return predictions_of(self.folder, data)

    def _given(self, name: str, value: PathName | None, example: str) -> PathName:
        if value := value or self._defaults.get(name):
            return value
        raise HelioError("HELIO-1006", f"The run has no {name}.", f"Pass one, as in result.{example}.")

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            raise AttributeError(f"A Result has no attribute {name!r}. {_INSTEAD.get(name, '')}".rstrip())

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
