"""Sorts the keyword arguments of `train`, `serve` and `submit` into run-file keys and flags.

The names of transformers, TRL and PEFT are translated by keywords.json, which `npm run generate` writes from
src/coordinator/config/training-arguments.ts. `Rule` there defines the fields of a rule.
"""

from __future__ import annotations

import dataclasses
import difflib
import enum
import functools
import json
import math
import os
import re
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program.arguments import UNSUPPORTED_OPTIONS, Settings, leaves_of
from heliotrope.program.callbacks import problem_of
from heliotrope.program.command import with_shipped_paths
from heliotrope.program.data import DATA_KEYS
from heliotrope.program.formatting import formatted
from heliotrope.program.models import LoadedModel, config_of, library, tokenizer_changes
from heliotrope.program.records import is_from

Rule = Mapping[str, Any]

# The arguments that hold further settings, and the class that each must be.
_CONFIGS = {"args": "TrainingArguments", "peft_config": "LoraConfig"}
_GRPO = "trl.GRPOConfig"
# The defaults of transformers, for settings that are combined with another.
_BATCH, _BETAS = 8, (0.9, 0.999)
_LOADING_OPTIONS = {"dtype", "torch_dtype", "attn_implementation", "device_map", "use_cache"}
_METHODS: Mapping[str, Mapping[str, Any]] = {
    "sft": {},
    "dpo": {},
    "lora": {"use_peft": True},
    "qlora": {"use_peft": True, "load_in_4bit": True},
    "full": {"use_peft": False},
}
# The defaults that differ from TRL's, by a pattern of the settings that replace them.
_OWN_DEFAULTS = {
    r"model\.(lora|quant)": "LoRA is used (all weights: `use_peft=False`)",
    r"inner\.optimizer": "the optimizer may be Muon (`optim='adamw_torch'`)",
    r"inner\.schedule": "the schedule has a warm-up and is not linear (`lr_scheduler_type='linear'`)",
    r"data\.(validation|heldOut)": "without validation data, up to a tenth is held out (`eval_dataset=`)",
    "keepBest": "the result is the best checkpoint (`load_best_model_at_end=False`)",
    "assistant_only_loss": "chats train only on the assistant's turns",
}
_OLD_KEYS = {"batchSize": "batch", "sequenceLength": "context", "inner.learningRate": "inner.rate"}


@dataclasses.dataclass
class Keywords:
    keys: dict[str, Any] = dataclasses.field(default_factory=dict)
    flags: dict[str, Any] = dataclasses.field(default_factory=dict)
    # `output_dir` and `hub_model_id`.
    outputs: dict[str, Any] = dataclasses.field(default_factory=dict)
    # For each key whose value an argument of another name has given, that name.
    names: dict[str, str] = dataclasses.field(default_factory=dict)
    resume: Any = None
    callbacks: list[Any] = dataclasses.field(default_factory=list)


@functools.cache
def _table() -> Any:
    return json.loads(Path(__file__).with_suffix(".json").read_text("utf-8"))


def translate(function: str, settings: Settings | None, keywords: Mapping[str, Any]) -> Keywords:
    """No data are read. A config object's defaults apply too. A keyword replaces the same setting of it.

    :raises HelioError: HELIO-1001 that lists every argument that cannot be honored
    """
    is_rl = "rl" in keywords or (isinstance(settings, Mapping) and "rl" in settings)
    translation = _Translation(function, settings, is_rl)
    for name, value in keywords.items():
        translation.take(name, value)
    return translation.finish()


def _classes_of(value: object) -> list[str]:
    return [kind.__name__ for kind in type(value).__mro__]


def _other_method(config: object) -> str | None:
    """The class of TRL or PEFT behind `config`, if it selects a method that Heliotrope lacks."""
    kinds = (kind for kind in type(config).__mro__ if kind.__module__.partition(".")[0] in ("trl", "peft"))
    name = next((kind.__name__ for kind in kinds), None)
    return None if name in ("SFTConfig", "DPOConfig", "LoraConfig") else name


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
        # The settings that a config object leaves at its class's defaults.
        self._defaults: dict[str, Any] = {}
        self._processor: Any = None
        self._method: str | None = None
        self._has_lora_config = False
        # For each translated key, the argument that has set it.
        self._origins: dict[str, str] = {}
        self._problems: list[str] = []
        self._notices: list[str] = []

    def take(self, name: str, value: Any) -> None:
        is_key = name in _table()["keys"] and not (name == "market" and isinstance(value, str))
        if name in ("tokenizer", "processing_class") and hasattr(value, "save_pretrained"):
            self._processor = value
        elif name == "method" and isinstance(value, str) and value.lower() in _METHODS:
            self._method = value.lower()
            self._direct = {**_METHODS[self._method], **self._direct}
        elif name == "method":
            self._problems.append(
                f"method: Pass one of {', '.join(_METHODS)}. For GRPO, see docs/guides/rl.md."
            )
        elif name == "ref_model":
            if value is not None:
                self._problems.append("ref_model: The reference is the model before training. Remove it.")
        elif is_key or not name.isidentifier():
            self._own[name] = value
        elif name in _CONFIGS:
            self._take_config(name, value)
        elif name in self._rules or self._rule_of(name):
            self._direct[name] = _plain(value)
        elif name.replace("_", "-") in UNSUPPORTED_OPTIONS:
            if value:
                self._problems.append(f"{name}: Only the `heliotrope` command has this option. Remove it.")
        elif name in _table()["flags"][self._function]:
            is_set = name == "set" and isinstance(value, Mapping)
            (self._own if is_set else self._result.flags).update(value if is_set else {name: value})
        elif name in _table()["rules"][_GRPO]:
            self._problems.append(f"{name}: It is not supported without `rl=` (docs/guides/rl.md).")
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
        elif method := _other_method(config):
            self._problems.append(
                f"{argument}: {method} is not supported. Use an SFTConfig, a DPOConfig or a plain LoraConfig."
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
            elif "key" in rule and "unused" not in rule and "skipsDefault" not in rule:
                self._defaults[field.name] = value

    def finish(self) -> Keywords:
        self._take_model()
        own = leaves_of(self._own)
        chosen = self._configured | self._direct
        given = {
            name: value
            for name, value in (self._defaults_beside(chosen, own) | chosen).items()
            if value is not None
        }
        self._fit_model(given, own)
        self._take_python_only(given, own)
        self._combine(given, own)
        self._format(given)
        unused = [name for name in given if self._rule_of(name).get("unused") == "warn"]
        for name, value in given.items():
            for key, each in self._keys_for(name, value).items():
                self._set(name, key, each, own)
        self._complete(given, own)
        if self._problems:
            raise HelioError(
                "HELIO-1001",
                f"heliotrope.{self._function} cannot honor these arguments:"
                + "".join(f"\n- {with_shipped_paths(each)}" for each in self._problems)
                + "\n",
                with_shipped_paths("docs/reference/training-arguments.md lists the accepted names."),
            )
        if unused:
            self._notices.append(
                f"These settings do not change the model, and are not used: {', '.join(unused)}."
            )
        self._note_defaults(chosen, {*own, *self._result.keys, *self._settings})
        for notice in self._notices:
            warnings.warn(notice, stacklevel=4)
        # Sections come first, because `data` or `model` as a whole would replace the keys in it.
        self._result.keys = self._own | self._result.keys
        self._result.names = {
            key: name for key, name in self._origins.items() if self._rule_of(name).get("isSame")
        }
        return self._result

    def _note_defaults(self, chosen: Mapping[str, Any], keys: set[str]) -> None:
        """Tells a caller who fine-tunes with the names of TRL where its defaults do not apply."""
        names = {name for owner, rules in _table()["rules"].items() if owner != "other" for name in rules}
        is_trl = self._defaults or chosen.keys() & {*names, "train_dataset"} - {*_table()["keys"]}
        if not is_trl or self._has_file or self._model() is None or any(key[:3] == "rl." for key in keys):
            return
        used = " ".join([*keys, *chosen])
        if unset := [text for key, text in _OWN_DEFAULTS.items() if not re.search(key, used)]:
            self._notices.append(f"Unlike in TRL, {'; '.join(unset)}.")

    def _rule_of(self, name: str) -> Rule:
        return self._rules.get(name, {"unused": "warn"} if re.fullmatch(_table()["unused"], name) else {})

    def _defaults_beside(self, chosen: Mapping[str, Any], own: Mapping[str, Any]) -> dict[str, Any]:
        """The defaults of config objects, without those whose key the caller has set under any name."""
        taken = {*own, *(self._rule_of(name).get("key") for name in chosen)} - {"inner.betas"} | own.keys()
        if taken & {"stop.steps", "stop.totalSteps"} or "steps" in self._result.flags:
            taken.add("stop.epochs")
        if self._direct.get("max_steps") == -1:
            taken -= {"stop.epochs"} - own.keys()
        if (own.get("inner.optimizer") or chosen.get("optim")) in ("sgd", "muon"):
            taken.add("inner.betas")
        taken |= {key for key, old in _OLD_KEYS.items() if old in own}
        return {
            name: value for name, value in self._defaults.items() if self._rules[name]["key"] not in taken
        }

    def _model(self) -> Any:
        named = self._settings | leaves_of(self._own) | self._direct
        names = ("model_name_or_path", "base_model", "model.base", "model")
        return next((named[name] for name in names if name in named), None)

    def _take_model(self) -> None:
        model: Any = self._own.get("model")
        if hasattr(model, "name_or_path"):
            self._own["model"] = loaded = LoadedModel(model, self._processor)
            if problem := loaded.problem():
                self._problems.append(f"model: {problem}")
            if self._function != "train":
                self._notices.append("model: This object stays untrained. Use `model = run.wait().model`.")
            if is_from(model, "peft") and not self._has_lora_config:
                self._take_config("peft_config", model.active_peft_config)
                # PEFT has replaced "all-linear" by full names.
                if targets := loaded.short_targets():
                    self._configured["target_modules"] = targets
        elif self._processor is not None:
            changes = tokenizer_changes(self._model(), self._processor)
            self._own |= changes or {}
            if changes is None:
                self._problems.append(
                    "processing_class: It is not the named model's own. "
                    "Pass the loaded model too, as in `model=AutoModelForCausalLM.from_pretrained(NAME)`."
                )

    def _fit_model(self, given: dict[str, Any], own: Mapping[str, Any]) -> None:
        """Resolves the settings of config objects that depend on the model."""
        model = self._model()
        has_targets = given.keys() & {"target_modules", "lora_target_modules"} or "model.lora.targets" in own
        needs_targets = "target_modules" in self._defaults and not has_targets
        length = given.get("max_length")
        config = config_of(model) if needs_targets or length else {}
        positions = config.get("max_position_embeddings", config.get("n_positions"))
        if isinstance(length, int) and isinstance(positions, int):
            given["max_length"] = min(length, positions)
        if needs_targets:
            known = library("peft.utils").TRANSFORMERS_MODELS_TO_LORA_TARGET_MODULES_MAPPING
            if config.get("model_type") in known:
                given["target_modules"] = list(known[config["model_type"]])
            else:
                self._notices.append(
                    "PEFT's target_modules for this model are unknown: all layers are adapted."
                )
        keys = [*own, *self._settings, *(self._rule_of(name).get("key", "") for name in given)]
        is_adapted = any(key.startswith(("model.lora", "model.quant", "model.head")) for key in keys)
        # A Trainer without `peft_config` trains all weights, and its learning rates are meant for that.
        if (
            self._defaults
            and model is not None
            and not (is_adapted or self._has_lora_config or self._has_file)
        ):
            given["use_peft"] = False

    def _take_python_only(self, given: dict[str, Any], own: Mapping[str, Any]) -> None:
        """Translates the settings that the commands refuse. What remains in `given` is refused here too."""
        options = given.get("model_init_kwargs")
        if isinstance(options, Mapping) and options.keys() <= _LOADING_OPTIONS:
            del given["model_init_kwargs"]
            self._notices.append("model_init_kwargs is not used: each island chooses how to load the model.")
        if "BitsAndBytesConfig" in _classes_of(given.get("quantization_config")):
            config = given.pop("quantization_config")
            given["load_in_4bit" if config.load_in_4bit else "load_in_8bit"] = True
            if config.llm_int8_skip_modules:
                self._problems.append("llm_int8_skip_modules: It is not supported. Remove it.")
        if given.get("use_rslora") is True and isinstance(rank := given.get("lora_r", given.get("r")), int):
            given |= {"use_rslora": False, "lora_alpha": given.get("lora_alpha", 8) * math.sqrt(rank)}
        if isinstance(given.get("callbacks"), list | tuple):
            self._take_callbacks(given.pop("callbacks"), own)

    def _take_callbacks(self, callbacks: Sequence[Any], own: Mapping[str, Any]) -> None:
        for each in callbacks:
            if type(each).__name__ == "EarlyStoppingCallback":
                self._set("callbacks", "stop.patience", each.early_stopping_patience, own)
                if each.early_stopping_threshold:
                    self._notices.append("early_stopping_threshold is not used: any lower loss counts.")
            elif self._function != "train":
                self._problems.append("callbacks: Only heliotrope.train calls them. Use `report_to=`.")
            elif problem := problem_of(each):
                self._problems.append(f"callbacks: {problem}")
            else:
                self._result.callbacks.append(each)

    def _format(self, given: dict[str, Any]) -> None:
        if not callable(given.get("formatting_func")):
            return
        function, is_used = given.pop("formatting_func"), False
        given.pop("dataset_text_field", None)
        for values in (self._own, given):
            for name in values:
                if self._rule_of(name).get("key", name) in DATA_KEYS and values[name] is not None:
                    values[name], is_used = formatted(values[name], function, name), True
        if not is_used or any(key.startswith("data") for key in self._settings):
            self._problems.append("formatting_func: Pass its data as `train_dataset=` and `eval_dataset=`.")

    def _combine(self, given: dict[str, Any], own: Mapping[str, Any]) -> None:
        """Applies the rules that involve several settings or no run-file key, and removes those settings."""
        if given.get("max_steps", -1) in (-1, 0):
            given.pop("max_steps", None)
        else:
            # As in transformers.
            given.pop("num_train_epochs", None)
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
        if "warmup_ratio" in given and given.get("warmup_steps") == 0:
            del given["warmup_steps"]
        # In transformers, only constant_with_warmup is constant and warms up.
        if given.get("lr_scheduler_type") == "constant":
            given.pop("warmup_ratio", None)
            given["warmup_steps"] = 0
        if given.pop("use_cpu", False) and self._function == "train":
            self._result.flags["device"] = "cpu"
        steps = given.get("logging_steps")
        if self._function == "train" and isinstance(steps, int | float) and steps >= 1:
            self._result.flags["log_every"] = int(given.pop("logging_steps"))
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
        rule = self._rule_of(name)
        text = value if isinstance(value, str) else _json(value)
        if "unused" in rule:
            return {}
        if text in rule.get("values", {}):
            return dict(rule["values"][text])
        for pattern, keys in rule.get("approximate", {}).get("patterns", {}).items():
            if re.fullmatch(pattern, text):
                self._notices.append(f"{name}={value!r}: {rule['approximate']['warning']}")
                return dict(keys)
        if rule.get("isSame"):
            if rule["key"] == "model.lora.targets":
                value = [value] if isinstance(value, str) and value.isidentifier() else value
            return {rule["key"]: value}
        # Text may be a secret, unless it is one of a few choices.
        is_shown = isinstance(value, int | float) or (isinstance(value, str) and "values" in rule)
        why = rule.get("why", "It is not supported.")
        instead = rule.get("instead", "key" in rule and f"set={{{rule['key']!r}: ...}}")
        remedy = f"Pass `{instead}`." if instead else "Remove it."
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
        if self._method == "dpo" and not any(key.startswith("dpo") for key in (*own, *keys, *self._settings)):
            implied["dpo"] = {}
        keys |= {key: value for key, value in implied.items() if key not in own and key not in keys}
        # `data` must precede its keys.
        if "data" in keys:
            self._own = {"data": keys.pop("data"), **self._own}
