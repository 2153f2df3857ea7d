"""Sorts the keyword arguments of `train`, `serve` and `submit` into run-file keys and flags.

The names of transformers, TRL and PEFT are translated by keywords.json, which `npm run generate` writes from
src/config/training-arguments.ts. `PythonRule` there defines the fields of a rule.
"""

from __future__ import annotations

import dataclasses
import difflib
import enum
import functools
import json
import math
import os
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program.arguments import UNSUPPORTED_OPTIONS, Settings, leaves_of
from heliotrope.program.records import is_from

Rule = Mapping[str, Any]

# The arguments that hold further settings, and the class that each must be.
_CONFIGS = {"args": "TrainingArguments", "peft_config": "LoraConfig"}
_GRPO = "trl.GRPOConfig"
# The defaults of transformers, for settings that are combined with another.
_BATCH, _BETAS = 8, (0.9, 0.999)


@dataclasses.dataclass
class Keywords:
    keys: dict[str, Any] = dataclasses.field(default_factory=dict)
    flags: dict[str, Any] = dataclasses.field(default_factory=dict)
    # `output_dir` and `hub_model_id`.
    outputs: dict[str, Any] = dataclasses.field(default_factory=dict)
    resume: Any = None


@functools.cache
def _table() -> Any:
    return json.loads(Path(__file__).with_suffix(".json").read_text("utf-8"))


def translate(function: str, settings: Settings | None, keywords: Mapping[str, Any]) -> Keywords:
    """No data are read. A keyword replaces the same setting of a config object.

    :raises HelioError: HELIO-1001 that lists every argument that cannot be honored
    """
    is_rl = "rl" in keywords or (isinstance(settings, Mapping) and "rl" in settings)
    translation = _Translation(function, settings, is_rl)
    for name, value in keywords.items():
        translation.take(name, value)
    return translation.finish()


def _classes_of(value: object) -> list[str]:
    return [kind.__name__ for kind in type(value).__mro__]


def _plain(value: Any) -> Any:
    value = value.value if isinstance(value, enum.Enum) else value
    return sorted(value) if isinstance(value, set | frozenset) else value


def _json(value: Any) -> str:
    """The form of a value in a rule's `values`. Data are not read."""
    is_names = isinstance(value, list | tuple) and all(isinstance(each, str) for each in value)
    return json.dumps(value, separators=(",", ":")) if is_names or isinstance(value, int | float) else ""


def _is_default(config: Any, field: dataclasses.Field[Any], rule: Rule) -> bool:
    """Constructing a second object to compare with would reset the process's Accelerate state."""
    value = _plain(getattr(config, field.name))
    factory = field.default_factory
    default = _plain(field.default if factory is dataclasses.MISSING else factory())
    if rule.get("isOnInTrl") and is_from(config, "trl"):
        return value is True or value is default
    # `__post_init__` turns None into False or an empty collection, and fills in some values.
    is_empty = not default and (value is None or value is False or value in ([], {}))
    return bool(value == default or is_empty or value in rule.get("filled", ()))


class _Translation:
    def __init__(self, function: str, settings: Settings | None, is_rl: bool) -> None:
        self._function = function
        self._has_file = isinstance(settings, str | os.PathLike)
        self._settings = leaves_of(settings) if isinstance(settings, Mapping) else {}
        self._rules: Mapping[str, Rule] = {
            name: rule
            for owner, rules in _table()["rules"].items()
            if owner != _GRPO
            for name, rule in rules.items()
        } | (_table()["rules"][_GRPO] if is_rl else {})
        self._result = Keywords()
        # The run-file keys that the caller has written, and the settings of other libraries.
        self._own: dict[str, Any] = {}
        self._direct: dict[str, Any] = {}
        self._configured: dict[str, Any] = {}
        # The notable settings that a config object leaves at its class's defaults.
        self._unset: dict[str, Any] = {}
        self._has_lora_config = False
        # For each translated key, the argument that has set it.
        self._origins: dict[str, str] = {}
        self._problems: list[str] = []
        self._notices: list[str] = []

    def take(self, name: str, value: Any) -> None:
        is_object = name in ("model", "tokenizer") and hasattr(value, "name_or_path")
        is_key = name in _table()["keys"] and not (name == "market" and isinstance(value, str))
        if is_object:
            remedy = (
                f"Pass model={value.name_or_path!r}" if name == "model" else "Remove it, to use the model's"
            )
            self._problems.append(f"{name}: A loaded {type(value).__name__} cannot be passed on. {remedy}.")
        elif is_key or not name.isidentifier():
            self._own[name] = value
        elif name in _CONFIGS:
            self._take_config(name, value)
        elif name in self._rules:
            self._direct[name] = _plain(value)
        elif name.replace("_", "-") in UNSUPPORTED_OPTIONS:
            if value:
                self._problems.append(f"{name}: Only the `heliotrope` command has this option. Remove it.")
        elif name in _table()["flags"][self._function]:
            is_set = name == "set" and isinstance(value, Mapping)
            (self._own if is_set else self._result.flags).update(value if is_set else {name: value})
        else:
            known = [*_table()["keys"], *_table()["flags"][self._function], *_CONFIGS, *self._rules]
            close = difflib.get_close_matches(name, known, 1, 0.8)
            remedy = f"Did you mean `{close[0]}=`?" if close else "Remove it."
            self._problems.append(f"{name}: There is no such setting. {remedy}")

    def _take_config(self, argument: str, config: Any) -> None:
        self._has_lora_config |= argument == "peft_config" and config is not None
        if isinstance(config, Mapping):
            for name, value in config.items():
                if name in self._rules:
                    self._configured[name] = _plain(value)
                else:
                    self.take(name, value)
        elif "GRPOConfig" in _classes_of(config):
            self._problems.append(
                f"{argument}: A GRPOConfig derives batch sizes that have no equivalent. "
                "Pass its settings as a dictionary, and the reward in `rl=` (docs/guides/rl.md)."
            )
        elif _CONFIGS[argument] in _classes_of(config):
            self._take_fields(config)
        elif config is not None:
            self._problems.append(
                f"{argument}: It has the type {type(config).__name__}. "
                f"Pass a {_CONFIGS[argument]} or a dictionary."
            )

    def _take_fields(self, config: Any) -> None:
        for field in filter(lambda each: each.init, dataclasses.fields(config)):
            rule = self._rules.get(field.name, {})
            value = _plain(getattr(config, field.name))
            if not _is_default(config, field, rule):
                self._configured[field.name] = value
            elif rule.get("hasOtherDefault"):
                self._unset[field.name] = value

    def finish(self) -> Keywords:
        given = {
            name: value for name, value in (self._configured | self._direct).items() if value is not None
        }
        own = leaves_of(self._own)
        self._combine(given, own)
        unused = [name for name in given if self._rules.get(name, {}).get("unused") == "warn"]
        for name, value in given.items():
            for key, each in self._keys_for(name, value).items():
                self._set(name, key, each, own)
        self._complete(given, own)
        if self._problems:
            raise HelioError(
                "HELIO-1001",
                f"heliotrope.{self._function} cannot honor these arguments:"
                + "".join(f"\n- {each}" for each in self._problems)
                + "\n",
                "docs/reference/training-arguments.md lists the accepted names.",
            )
        if unused:
            self._notices.append(
                f"These settings do not change the model, and are not used: {', '.join(unused)}."
            )
        taken = own.keys() | self._result.keys.keys()
        unset = [
            f"{name}={each!r}" for name, each in self._unset.items() if self._rules[name]["key"] not in taken
        ]
        if unset:
            self._notices.append(
                "Heliotrope's defaults replace those of a config object. "
                f"To keep these, pass them as keywords: {', '.join(unset)}."
            )
        for notice in self._notices:
            warnings.warn(notice, stacklevel=4)
        # Sections come first, because `data` or `model` as a whole would replace the keys in it.
        self._result.keys = self._own | self._result.keys
        return self._result

    def _combine(self, given: dict[str, Any], own: Mapping[str, Any]) -> None:
        """Applies the rules that involve several settings or no run-file key, and removes those settings."""
        if given.get("max_steps", -1) in (-1, 0):
            given.pop("max_steps", None)
        else:
            # As in transformers.
            given.pop("num_train_epochs", None)
            self._unset.pop("num_train_epochs", None)
        # transformers 4 names a run after its folder.
        if given.get("run_name") == given.get("output_dir", "trainer_output"):
            del given["run_name"]
        name = "batch_size" if "batch_size" in given else "per_device_train_batch_size"
        has_own_batch = (own.keys() | self._settings.keys()) & {"batchSize", "batch"}
        batch, parts = (
            given.get(name, None if has_own_batch else _BATCH),
            given.get("gradient_accumulation_steps"),
        )
        if isinstance(batch, int) and isinstance(parts, int):
            given[name] = batch * parts
        if given.keys() & {"adam_beta1", "adam_beta2"}:
            betas = [given.pop("adam_beta1", _BETAS[0]), given.pop("adam_beta2", _BETAS[1])]
            self._set("adam_beta1", "inner.betas", betas, own)
        name = "warmup_ratio" if "warmup_ratio" in given else "warmup_steps"
        if isinstance(ratio := given.get(name), float) and 0 < ratio < 1:
            del given[name]
            steps = given.get("max_steps", own.get("stop.steps"))
            if isinstance(steps, int):
                self._set(name, "inner.warmupSteps", math.ceil(steps * ratio), own)
            else:
                remedy = "Pass max_steps too, or a number of steps, as in `warmup_steps=10`."
                self._problems.append(f"{name}={ratio}: The run's length is not yet known. {remedy}")
        if given.pop("use_cpu", False) and self._function == "train":
            self._result.flags["device"] = "cpu"
        self._result.resume = given.pop("resume_from_checkpoint", None) or None
        if self._result.resume is not None and self._function == "submit":
            self._problems.append("resume_from_checkpoint: A job resumes by itself. Remove it.")
        self._take_outputs(given, own)

    def _take_outputs(self, given: dict[str, Any], own: Mapping[str, Any]) -> None:
        outputs: dict[str, Any] = {
            name: given.pop(name) for name in ("output_dir", "hub_model_id") if name in given
        }
        self._result.outputs = outputs
        is_public = given.pop("hub_private_repo", None) is False
        if given.pop("push_to_hub", False):
            if "hub_model_id" not in outputs:
                self._problems.append(
                    "push_to_hub: No repository is named. Pass `hub_model_id='OWNER/NAME'`."
                )
            hub = {"repo": outputs.get("hub_model_id"), "public": is_public}
            self._set("push_to_hub", "publish.hub", hub, own)
        folder = outputs.get("output_dir")
        if folder is None:
            return
        if not isinstance(folder, str | os.PathLike) or os.path.isfile(folder):
            self._problems.append(f"output_dir={folder!r}: It is not a folder. Pass `output_dir='my-model'`.")
        elif self._function != "train":
            self._notices.append(f"output_dir is not used. Call wait().save_model({os.fspath(folder)!r}).")

    def _keys_for(self, name: str, value: Any) -> Mapping[str, Any]:
        rule = self._rules.get(name, {})
        text = value if isinstance(value, str) else _json(value)
        if "unused" in rule:
            return {}
        if text in rule.get("values", {}):
            return dict(rule["values"][text])
        if rule.get("isSame"):
            if rule["key"] == "model.lora.targets":
                value = [value] if isinstance(value, str) and value.isidentifier() else value
            return {rule["key"]: value}
        # Text may be a secret, unless it is one of a few choices.
        is_shown = isinstance(value, int | float) or (isinstance(value, str) and "values" in rule)
        why = rule.get("why", "It has no equivalent.")
        remedy = f"Pass `{rule['instead']}`." if "instead" in rule else "Remove it."
        self._problems.append(f"{f'{name}={value!r}' if is_shown else name}: {why} {remedy}")
        return {}

    def _set(self, name: str, key: str, value: Any, own: Mapping[str, Any]) -> None:
        """A key that is set twice is a mistake, unless a keyword replaces the setting of a config object."""
        keys = self._result.keys
        is_own = key in own or (key == "data" and key in self._own)
        other = key if is_own else self._origins.get(key)
        if other is not None:
            is_direct, is_other_direct = name in self._direct, is_own or other in self._direct
            earlier = own.get(key) if is_own else keys[key]
            if is_direct == is_other_direct and (key.startswith("data") or earlier != value):
                self._problems.append(f"{name}: {other} sets the same. Remove one of them.")
            if is_other_direct or not is_direct:
                return
        keys[key], self._origins[key] = value, name

    def _complete(self, given: Mapping[str, Any], own: Mapping[str, Any]) -> None:
        """Adds the keys that the given settings imply, unless they are set."""
        keys = self._result.keys
        implied: dict[str, Any] = {}
        for name in given:
            implied |= self._rules.get(name, {}).get("implies", {})
        # The run file's own choice of an optimizer stays.
        if self._has_file or "inner.optimizer" in self._settings:
            implied.pop("inner.optimizer", None)
        has_lora = self._has_lora_config or given.get("use_peft")
        if has_lora and not any(key.startswith("model.lora") for key in (*own, *keys)):
            implied["model.lora"] = {}
        keys |= {key: value for key, value in implied.items() if key not in own and key not in keys}
        # `data` must precede its keys.
        if "data" in keys:
            self._own = {"data": keys.pop("data"), **self._own}
