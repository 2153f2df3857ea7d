"""The settings of the real classes of transformers, TRL and PEFT become run-file keys."""

import dataclasses
import json
import pkgutil
import re
import subprocess
from typing import Any

import pytest

from heliotrope import HelioError
from heliotrope.program.keywords import _table, translate
from tests.hosts import HELIOTROPE, ROOT, needs_host

peft = pytest.importorskip("peft")
transformers = pytest.importorskip("transformers")
trl = pytest.importorskip("trl")

pytestmark = pytest.mark.filterwarnings("ignore:Heliotrope's defaults")


def keys_of(**keywords: Any) -> dict[str, Any]:
    return translate("train", None, keywords).keys


def problems_of(**keywords: Any) -> list[str]:
    with pytest.raises(HelioError) as raised:
        keys_of(**keywords)
    return re.findall(r"^- (.*)", raised.value.what, re.MULTILINE)


def test_the_table_names_only_fields_that_the_classes_have() -> None:
    for owner, rules in _table()["rules"].items():
        if owner != "other":
            assert rules.keys() <= {each.name for each in dataclasses.fields(pkgutil.resolve_name(owner))}


@pytest.mark.parametrize("kind", [transformers.TrainingArguments, trl.SFTConfig, trl.DPOConfig])
def test_the_defaults_of_a_class_set_nothing(kind: Any) -> None:
    with pytest.warns(UserWarning, match="pass them as keywords: num_train_epochs=3.0, learning_rate="):
        given = translate("train", None, {"args": kind(use_cpu=True), "peft_config": peft.LoraConfig()})
    assert (given.keys, given.flags, given.outputs) == ({"model.lora": {}}, {"device": "cpu"}, {})


def test_a_typical_script_of_trl_is_translated() -> None:
    args = trl.SFTConfig(
        output_dir="out",
        per_device_train_batch_size=2,
        gradient_accumulation_steps=4,
        learning_rate=2e-4,
        num_train_epochs=5,
        max_steps=50,
        warmup_steps=0.03,
        lr_scheduler_type="cosine",
        adam_beta2=0.95,
        max_length=512,
        eval_strategy="steps",
        logging_steps=5,
        load_best_model_at_end=True,
        report_to="tensorboard",
        push_to_hub=True,
        hub_model_id="ada/tiny",
        bf16=False,
        seed=3,
    )
    lora = peft.LoraConfig(r=16, lora_alpha=32, target_modules=["v_proj", "q_proj"], task_type="CAUSAL_LM")
    with pytest.warns(UserWarning, match="not used: logging_steps, eval_strategy, eval_steps"):
        keys = keys_of(eval_dataset="b.txt", train_dataset="a.txt", args=args, peft_config=lora, r=4, seed=9)
    assert next(iter(keys)) == "data"
    assert keys == {
        "data": "a.txt",
        "data.validation": "b.txt",
        "batchSize": 8,
        "inner.microBatches": 4,
        "inner.learningRate": 2e-4,
        "inner.optimizer": "adamw",
        "stop.steps": 50,
        "inner.warmupSteps": args.get_warmup_steps(50),
        "inner.schedule": "cosine",
        "inner.minLrRatio": 0,
        "inner.betas": [0.9, 0.95],
        "sequenceLength": 512,
        "checkpoints.keepBest": True,
        "reportTo": ["tensorboard"],
        "publish.hub": {"repo": "ada/tiny", "public": False},
        "seed": 9,
        "model.lora.rank": 4,
        "model.lora.alpha": 32,
        "model.lora.targets": ["q_proj", "v_proj"],
    }


def test_flags_are_keywords() -> None:
    given = translate(
        "train", None, {"lr": 0.01, "epochs": 2, "verbose": True, "max_carbon": 50, "islands": 2}
    )
    assert given.flags == {"verbose": True, "max_carbon": 50}
    stop = {"stop.epochs": 2, "stop.steps": None, "stop.totalSteps": None}
    assert given.keys == {"islands": 2, "inner.learningRate": 0.01, **stop}
    assert (keys_of(beta=0.2), keys_of(beta=0.2, rl={})) == (
        {"dpo.beta": 0.2},
        {"rl": {}, "rl.klWeight": 0.2},
    )
    assert "stop.steps" not in keys_of(epochs=2, stop={"steps": 9})
    assert (
        "inner.optimizer"
        not in translate("train", {"inner": {"optimizer": "muon"}}, {"learning_rate": 1}).keys
    )


def test_one_error_lists_every_argument_by_name() -> None:
    problems = problems_of(
        trian_dataset=object(),
        callbacks=[object()],
        lr=0.1,
        learning_rate=0.2,
        data="a.txt",
        train_dataset="b.txt",
        args=transformers.TrainingArguments(neftune_noise_alpha=5, hub_token="hf_secret", use_cpu=True),
        peft_config=peft.LoraConfig(lora_dropout=0.05, use_dora=True),
    )
    assert sorted(re.match(r"\w+", each)[0] for each in problems) == [
        *("callbacks", "hub_token", "learning_rate", "lora_dropout", "neftune_noise_alpha"),
        *("train_dataset", "trian_dataset", "use_dora"),
    ]
    assert "trian_dataset: There is no such setting. Did you mean `train_dataset=`?" in problems
    assert "hf_secret" not in "".join(problems)
    assert problems_of(peft_config=peft.IA3Config())[0].endswith("Pass a LoraConfig or a dictionary.")


RULES = [(name, rule) for rules in _table()["rules"].values() for name, rule in rules.items()]


def test_every_remedy_is_python_that_is_accepted() -> None:
    datasets = pytest.importorskip("datasets")
    scope = {"keys_of": keys_of, "LoraConfig": peft.LoraConfig, "formatting_func": str}
    scope["dataset"] = datasets.Dataset.from_dict({"a": [1]})
    for name, rule in RULES:
        if "instead" in rule:
            (problem,) = problems_of(**{name: object()})
            eval(f"keys_of({re.search('Pass `(.*)`', problem)[1]})", scope)


@needs_host
def test_the_program_accepts_the_keys_of_every_listed_value() -> None:
    listed = [
        keys for _, rule in RULES for keys in [rule.get("implies", {}), *rule.get("values", {}).values()]
    ]
    script = """
const { withOverrides } = await import(process.argv[1]);
for (const keys of JSON.parse(process.argv[2])) {
  const entries = Object.entries({ model: 'a/b', data: 'a.txt', ...keys });
  withOverrides(undefined, entries.map(([key, value]) => ({ flag: key, key, value })));
}"""
    module = (ROOT / "src/config/overrides.ts").as_uri()
    subprocess.check_call([*HELIOTROPE[:2], "--input-type=module", "-e", script, module, json.dumps(listed)])
