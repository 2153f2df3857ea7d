"""Models and tokenizers that the caller has loaded. The program reads only folders, so they are saved."""

from __future__ import annotations

import hashlib
import importlib
import json
import os
import re
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from heliotrope.errors import explain_os_error
from heliotrope.program.records import is_from

# The tensors that PEFT adds to a model, and the wrappers that it puts into the names of the others.
_ADAPTER_TENSOR = re.compile(r"\.(lora_|modules_to_save\.|trainable_tokens_)")
_WRAPPER = re.compile(r"\.(base_layer|original_module|token_adapter)(?=\.)")


@dataclass(frozen=True)
class LoadedModel:
    """A model of transformers, or a PeftModel that stands for its base."""

    model: Any
    processor: Any

    def problem(self) -> str | None:
        if getattr(self.model, "is_quantized", False):
            return "Its weights are quantized. Pass its name, and `load_in_4bit=True`."
        if not is_from(self.model, "peft") and getattr(self.model, "peft_config", None):
            if any(".lora_" in name for name in self.model.state_dict()):
                return "Adapters were added to it. Pass the PeftModel, or the adapter's folder."
        elif any(re.search(r"\.lora_(embedding_)?B", name) and each.any() for name, each in self._named()):
            return "Its adapter has been trained. Pass `model=model.merge_and_unload()`."
        if self.processor is None and not self.model.name_or_path:
            return "It names no tokenizer. Pass `processing_class=tokenizer`."
        return None

    def short_targets(self) -> list[str] | None:
        """The last components of a PeftModel's adapted modules, if they select no others."""
        adapted = set(self.model.targeted_module_names)
        names = {each.rpartition(".")[2] for each in adapted}
        modules = self.model.get_base_model().named_modules()
        selected = {name for name, _ in modules if name.rpartition(".")[2] in names}
        return sorted(names) if names and selected == adapted else None

    def _named(self) -> Any:
        return self.model.named_parameters() if is_from(self.model, "peft") else ()

    def store(self, runs: Path) -> Path:
        """Saves it below the runs folder, where a resumed run finds it. Equal models are kept once."""
        base, tensors = self.model, None
        if is_from(base, "peft"):
            base = base.get_base_model()
            named = base.state_dict().items()
            tensors = {
                _WRAPPER.sub("", name): each for name, each in named if not _ADAPTER_TENSOR.search(name)
            }
        processor = self.processor
        if processor is None:
            processor = library("transformers").AutoProcessor.from_pretrained(base.name_or_path)
        folder = runs / ".models"
        try:
            folder.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryDirectory(dir=folder) as scratch:
                saved, digest = Path(scratch, "model"), hashlib.sha256()
                base.save_pretrained(saved, state_dict=tensors)
                processor.save_pretrained(saved)
                for file in sorted(filter(Path.is_file, saved.rglob("*"))):
                    with file.open("rb") as content:
                        digest.update(hashlib.file_digest(content, "sha256").digest())
                target = folder / digest.hexdigest()[:16]
                if not target.exists():
                    saved.rename(target)
        except OSError as error:
            raise explain_os_error(error, f"write the model to {folder}") from error
        return target

    def take_adapter(self, folder: Path) -> None:
        """Replaces a PeftModel's adapter, because keywords may have changed its rank, scale or layers."""
        name, base = self.model.active_adapter, self.model.active_peft_config.base_model_name_or_path
        # PEFT can neither rename an adapter nor always delete the last one.
        for old, new in ((name, "heliotrope"), ("heliotrope", name)):
            self.model.load_adapter(str(folder), new, is_trainable=True)
            self.model.set_adapter(new)
            self.model.delete_adapter(old)
        self.model.peft_config[name].base_model_name_or_path = base

    def take_weights(self, trained: Any) -> None:
        """:raises ValueError: before anything is changed, if the weights do not fit"""
        if _layout_of(trained) != _layout_of(self.model):
            raise ValueError("the trained model has other layers, or the object is offloaded")
        self.model.load_state_dict(trained.state_dict())
        for name in ("id2label", "label2id", "problem_type"):
            setattr(self.model.config, name, getattr(trained.config, name, None))
        if self.model.can_generate():
            self.model.generation_config.eos_token_id = trained.generation_config.eos_token_id


def _layout_of(model: Any) -> dict[str, Any]:
    """Tied parameters are listed once."""
    return {name: (each.shape, each.is_meta) for name, each in model.named_parameters()}


def library(name: str) -> Any:
    """Imports on demand, because most callers need neither transformers nor PEFT."""
    return importlib.import_module(name)


def config_of(model: Any) -> dict[str, Any]:
    """The config.json of a loaded model, a folder or a Hub model. Empty if it cannot be read."""
    if isinstance(model, LoadedModel):
        return dict(model.model.config.to_dict())
    try:
        place = os.path.expanduser(model)
        file = os.path.join(place, "config.json")
        if not os.path.exists(place) and re.fullmatch(r"\w[\w.-]*/[\w.-]+", place):
            file = library("huggingface_hub").hf_hub_download(place, "config.json")
        return dict(json.loads(Path(file).read_text("utf-8")))
    # The program reports a model that is unusable.
    except Exception:
        return {}


def tokenizer_changes(model: Any, tokenizer: Any) -> dict[str, Any] | None:
    """The run-file keys that make a named model's tokenizer equal to this one. None if there are none."""
    try:
        own = library("transformers").AutoProcessor.from_pretrained(os.path.expanduser(model))
    except OSError, TypeError, ValueError:
        return None
    if not (hasattr(tokenizer, "get_vocab") and hasattr(own, "get_vocab")):
        return {} if own.to_json_string() == tokenizer.to_json_string() else None
    if (own.get_vocab(), own.eos_token) != (tokenizer.get_vocab(), tokenizer.eos_token):
        return None
    if tokenizer.chat_template == own.chat_template:
        return {}
    template = tokenizer.chat_template
    return {"tokenizer.chatTemplate": template} if isinstance(template, str) else None
