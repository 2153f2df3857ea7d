"""The result of a run."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import tempfile
import warnings
from collections.abc import Iterator, Mapping
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Literal

from heliotrope.errors import HelioError
from heliotrope.program.arguments import PathName, option_words, runs_folder
from heliotrope.program.callbacks import log_of
from heliotrope.program.models import LoadedModel, config_of, library
from heliotrope.program.prediction import predictions_of, scores_of
from heliotrope.program.process import Process, run
from heliotrope.program.progress import Silence
from heliotrope.program.records import is_from

Format = Literal["transformers", "peft", "gguf", "onnx"]

# What to do in place of the members of a Trainer or a model.
_INSTEAD = {
    "generate": "Call result.model.generate.",
    "save_pretrained_gguf": "Call result.export('gguf').",
    "save_pretrained_merged": "Call result.save_model(FOLDER, merge=True).",
    "log_history": "Use result.state.log_history.",
    "train": "The run has finished. To train on, pass model=result to heliotrope.train.",
}


class Result(os.PathLike[str]):
    """A trained model, usable as a path in `from_pretrained`. LoRA adapters are merged."""

    def __init__(self, folder: Path, summary: Mapping[str, Any]) -> None:
        self._folder = folder
        self._summary = summary
        self._identity = _identity_of(folder)
        # The `output_dir` and `hub_model_id` of the call.
        self._defaults: Mapping[str, Any] = {}

    @property
    def folder(self) -> Path:
        """Its folder, even after renaming."""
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
        """Return the path from `heliotrope export`."""
        return Path(run(["export", str(self.folder), *option_words({"format": format, "out": out})])["out"])

    def save_model(self, output_dir: PathName | None = None, *, merge: bool = False) -> Path:
        """Copy only model files: for LoRA, the adapter, unless `merge`."""
        out = Path(self._given("output_dir", output_dir, "save_model('my-model')")).expanduser()
        options = {"format": "transformers" if merge else "peft", "save_model": out}
        return Path(run(["export", str(self.folder), *option_words(options)])["out"])

    @functools.cached_property
    def model(self) -> Any:
        """A PeftModel after LoRA."""
        with self._adapter() as adapter:
            if adapter is None:
                return self._whole()
            config = _json_of(adapter / "adapter_config.json")
            base = library("transformers").AutoModelForCausalLM.from_pretrained(
                config["base_model_name_or_path"], revision=config.get("revision")
            )
            return library("peft").PeftModel.from_pretrained(base, str(adapter))

    @contextlib.contextmanager
    def _adapter(self) -> Iterator[Path | None]:
        """The adapter that `save_model` writes. None if only whole weights load as the trained model."""
        if not (self.folder / "adapter").is_dir() or find_spec("peft") is None:
            yield None
            return
        with tempfile.TemporaryDirectory(dir=self.folder, ignore_cleanup_errors=True) as scratch:
            out = Path(scratch, "model")
            words = option_words({"format": "peft", "save_model": out})
            run(["export", str(self.folder), *words], progress=Silence())
            yield out if (out / "adapter_config.json").exists() else None

    def _update(self, loaded: LoadedModel) -> None:
        """Puts the trained weights into the caller's object, as a Trainer does."""
        try:
            if not is_from(loaded.model, "peft"):
                return loaded.take_weights(self._whole())
            with self._adapter() as adapter:
                if adapter is None:
                    raise ValueError("the result is a whole model, not an adapter")
                loaded.take_adapter(adapter)
            vars(self)["model"] = loaded.model
        # The caller must still get the result of the run.
        except Exception as error:
            warnings.warn(
                f"The object that was passed as `model=` is NOT trained: {str(error).rstrip('.')}. "
                "Use `model = result.model`, where `result` is what heliotrope.train has returned.",
                stacklevel=3,
            )

    def _whole(self) -> Any:
        transformers = library("transformers")
        name = (config_of(self.folder).get("architectures") or ["AutoModel"])[0]
        return getattr(transformers, name, transformers.AutoModel).from_pretrained(str(self))

    @functools.cached_property
    def tokenizer(self) -> Any:
        """Its tokenizer."""
        return library("transformers").AutoTokenizer.from_pretrained(str(self))

    def merge_and_unload(self) -> Any:
        """Whole weights."""
        return self._whole()

    @property
    def global_step(self) -> int:
        """Steps trained."""
        record = self._record()
        return int(record.get("step", record.get("runStep", record["steps"])))

    @property
    def training_loss(self) -> float | None:
        """The mean logged loss."""
        losses = [each["loss"] for each in self.state.log_history if "loss" in each]
        return sum(losses) / len(losses) if losses else None

    @property
    def metrics(self) -> dict[str, float]:
        """`train_loss`, `eval_loss`, `train_runtime`, `epoch`."""
        record = self._record()
        loss = record.get("validationLoss")
        metrics = {
            "train_loss": self.training_loss,
            "eval_loss": loss.get("after") if isinstance(loss, Mapping) else loss,
            "train_runtime": record.get("wallS"),
            "epoch": (record.get("work") or {}).get("epochs"),
        }
        return {name: value for name, value in metrics.items() if value is not None}

    def evaluate(self, eval_dataset: Any = None) -> dict[str, float]:
        """`eval_loss` on data; default: the run's."""
        if eval_dataset is not None:
            return scores_of(self.folder, eval_dataset)
        return {name: value for name, value in self.metrics.items() if name in ("eval_loss", "epoch")}

    @property
    def state(self) -> SimpleNamespace:
        """Has `log_history`."""
        file = self.folder / "metrics.jsonl"
        history: dict[tuple[str | None, int], dict[str, Any]] = {}
        for event in map(json.loads, file.read_bytes().splitlines() if file.exists() else ()):
            if log := log_of(event):
                history[event.get("island"), log["step"]] = log
        return SimpleNamespace(global_step=self.global_step, log_history=list(history.values()))

    def _record(self) -> Mapping[str, Any]:
        """A job's status has less than the summary in its folder."""
        return _json_of(self.folder / "summary.json") or self._summary

    def save_pretrained(self, save_directory: PathName) -> Path:
        """As `save_model`."""
        return self.save_model(save_directory)

    def push_to_hub(
        self, repo_id: str | None = None, *, private: bool = True, token: str | None = None
    ) -> str:
        """Upload the model, and return the URL."""
        repo = self._given("hub_model_id", repo_id, "push_to_hub('OWNER/NAME')")
        words = ["export", str(self.folder), *option_words({"push": repo, "public": private is False})]
        process = Process(words, variables={"HF_TOKEN": token} if isinstance(token, str) else None)
        process.wait()
        return str(process.result()["url"])

    def predict(self, data: Any) -> list[dict[str, Any]]:
        """Each input's `prediction`, with a classifier's `probabilities`."""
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


def load(run: PathName, *, runs: PathName | None = None) -> Result:
    """An earlier run, by name or folder."""
    places = (Path(run).expanduser().absolute(), runs_folder(runs) / run)
    folder = next((each for each in places if (each / "summary.json").is_file()), None)
    if folder is None:
        raise HelioError(
            "HELIO-1005",
            f"There is no run that has ended in {' or '.join(map(str, dict.fromkeys(places)))}.",
            "`heliotrope runs list` shows the runs.",
        )
    return Result(folder, _json_of(folder / "summary.json"))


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


def _json_of(file: Path) -> dict[str, Any]:
    return dict(json.loads(file.read_text("utf-8"))) if file.exists() else {}


def _identity_of(folder: Path) -> str | None:
    try:
        return (folder / "run.id").read_text("utf-8")
    except OSError:
        return None
