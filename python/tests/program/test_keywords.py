"""The settings of the real classes of transformers, TRL and PEFT become run-file keys."""

import dataclasses
import itertools
import json
import pkgutil
import re
import subprocess
import warnings
from pathlib import Path
from typing import Any

import pytest

import heliotrope
from heliotrope import HelioError
from heliotrope.builtin.schedule import schedule_factor
from heliotrope.program.keywords import _table, translate
from heliotrope.program.models import LoadedModel
from tests.hosts import HELIOTROPE, ROOT, needs_host

peft = pytest.importorskip("peft")
transformers = pytest.importorskip("transformers")
trl = pytest.importorskip("trl")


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
def test_the_defaults_of_a_class_apply(kind: Any, tmp_path: Path) -> None:
    transformers.LlamaConfig(max_position_embeddings=256).save_pretrained(tmp_path)
    args = kind(use_cpu=True)
    given = translate("train", None, {"model": tmp_path, "args": args, "peft_config": peft.LoraConfig()})
    assert (given.flags, given.outputs) == ({"device": "cpu"}, {})
    expected = {
        "inner.learningRate": args.learning_rate,
        "inner.optimizer": "adamw",
        "inner.weightDecay": 0,
        "inner.warmupSteps": 0,
        "inner.betas": [0.9, 0.999],
        "inner.decayRatio": 1,
        "stop.epochs": 3,
        "model.lora.alpha": 8,
        "model.lora.targets": ["q_proj", "v_proj"],
    }
    assert {key: given.keys[key] for key in expected} == expected
    assert given.keys.get("sequenceLength") == (256 if hasattr(args, "max_length") else None)
    keys = keys_of(model=tmp_path, args=args, steps=5, inner={"schedule": "cosine"}, data_seed=1)
    assert (keys["model.lora"], keys["seed"]) == (None, 1)
    assert not keys.keys() & {"stop.epochs", "inner.decayRatio"}


def test_the_config_of_another_method_is_refused_by_name() -> None:
    kinds = [getattr(trl, name) for name in dir(trl) if name.endswith("Config")]
    others = {each for each in kinds if issubclass(each, transformers.TrainingArguments)}
    others -= {trl.SFTConfig, trl.DPOConfig, trl.GRPOConfig}
    assert trl.RewardConfig in others
    adapters = set(peft.PEFT_TYPE_TO_CONFIG_MAPPING.values()) - {peft.LoraConfig}
    for argument, kind in [
        *(("args", each) for each in others),
        *(("peft_config", each) for each in adapters),
    ]:
        with pytest.raises(HelioError, match=f"{kind.__name__} is not supported"):
            # Some constructors need a GPU or other libraries.
            keys_of(model="a", **{argument: object.__new__(kind)})
    own = type("Own", (trl.SFTConfig,), {})(use_cpu=True, learning_rate=0.003)
    assert keys_of(data=[{"text": "a"}] * 80, args=own)["inner.learningRate"] == 0.003


def test_every_field_of_the_installed_configs_is_honored_or_refused_by_name() -> None:
    kinds = [transformers.Seq2SeqTrainingArguments, peft.LoraConfig, trl.ModelConfig, trl.ScriptArguments]
    kinds += [trl.SFTConfig, trl.DPOConfig, trl.GRPOConfig]
    names = {field.name for kind in kinds for field in dataclasses.fields(kind) if field.init}
    ruled = {name for name, _ in RULES}
    assert {name for name in names - ruled if not re.fullmatch(_table()["unused"], name)} == set()
    for name in {name for name, rule in _table()["rules"]["other"].items() if not rule}:
        assert name in names
        assert problems_of(**{name: "other"}) == [f"{name}: It is not supported. Remove it."]


@pytest.mark.parametrize(
    ("name", "pointer"),
    [
        ("text_column", "data.text"),
        ("label_column", "data.target"),
        ("reward_funcs", "rl.reward"),
        ("full_finetuning", "use_peft=False"),
        ("model_revision", "NAME@REVISION"),
        ("num_generations", "rl="),
    ],
)
def test_a_name_with_an_equivalent_points_to_it(name: str, pointer: str) -> None:
    assert pointer in problems_of(**{name: "other"})[0]


def test_settings_keep_the_meaning_that_transformers_gives_them() -> None:
    assert keys_of(max_grad_norm=0)["inner.clipNorm"] > 1e20
    assert keys_of(lr_scheduler_type="constant", warmup_steps=10)["inner.warmupSteps"] == 0
    assert keys_of(lr_scheduler_type="constant_with_warmup", warmup_steps=10)["inner.warmupSteps"] == 10
    assert keys_of(early_stopping_patience=2, num_clients=3, loss_type="nll") == {
        "stop.patience": 2,
        "islands": 3,
    }


def test_settings_of_logging_and_speed_do_not_stop_a_script() -> None:
    args = trl.SFTConfig(
        use_cpu=True, eval_on_start=True, packing=True, optim="paged_adamw_8bit", warmup_steps=0.1
    )
    with pytest.warns(UserWarning, match="not used|Only TensorBoard|full precision"):
        keys = keys_of(
            args=args,
            data=[{"text": "a"}] * 80,
            lora_dropout=0.05,
            report_to="wandb",
            method="dpo",
            callbacks=[transformers.EarlyStoppingCallback(4)],
        )
    assert (keys["reportTo"], keys["inner.optimizer"]) == ("none", "adamw")
    assert (keys["stop.patience"], keys["dpo"], keys["inner.warmupSteps"]) == (
        4,
        {},
        0.1,
    )


@pytest.mark.parametrize(
    "function",
    [
        lambda row: f"{row['q']}={row['a']}",
        lambda row: [f"{row['q']}={row['a']}"],
        lambda rows: [f"{rows['q'][i]}={rows['a'][i]}" for i in range(len(rows["q"]))],
        lambda rows: [f"{q}={a}" for q, a in zip(rows["q"], rows["a"], strict=False)],
    ],
)
def test_formatting_func_takes_a_record_or_a_batch(function: Any) -> None:
    datasets = pytest.importorskip("datasets")
    columns = {"q": ["one", "two"], "a": ["uno", "dos"]}
    dataset = datasets.Dataset.from_dict(columns)
    for data in (columns, dataset, dataset.to_pandas(), dataset.to_list()):
        keys = keys_of(data=data, eval_dataset=data, formatting_func=function)
        assert (
            list(keys["data"]) == list(keys["data.validation"]) == [{"text": "one=uno"}, {"text": "two=dos"}]
        )


@needs_host
def test_a_script_of_trl_with_a_loaded_model_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    torch, tokenizers = pytest.importorskip("torch"), pytest.importorskip("tokenizers")
    monkeypatch.chdir(tmp_path)
    pieces = tokenizers.ByteLevelBPETokenizer()
    pieces.train_from_iterator(["a"], special_tokens=["</s>"], show_progress=False)
    pieces.save("pieces.json")
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_file="pieces.json", eos_token="</s>")
    sizes = {"hidden_size": 32, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.LlamaConfig(
        vocab_size=len(tokenizer), max_position_embeddings=64, eos_token_id=0, **sizes
    )
    lora = peft.LoraConfig(r=4, modules_to_save=["lm_head"])
    model = peft.get_peft_model(transformers.LlamaForCausalLM(config), lora)
    logs = []

    class Recorder(transformers.TrainerCallback):
        def on_log(self, args: Any, state: Any, control: Any, **values: Any) -> None:
            logs.append({**values["logs"], "step": state.global_step})

    result = heliotrope.train(
        model=model,
        callbacks=[Recorder()],
        processing_class=tokenizer,
        train_dataset=[{"n": n} for n in range(40)],
        formatting_func=lambda row: f"After {row['n']} comes {row['n'] + 1}.",
        args=trl.SFTConfig("out", max_steps=4, learning_rate=0.02, use_cpu=True, eval_steps=2),
    )
    assert [each["step"] for each in logs if "eval_loss" in each] == [0, 2, 4]
    rates = {each["step"]: each["learning_rate"] for each in logs if "loss" in each}
    # Trainer's linear schedule.
    assert (rates[2], rates[4]) == pytest.approx((0.015, 0.005))
    assert (result.global_step, result.evaluate()["eval_loss"]) == (
        4,
        result.summary["validationLoss"]["after"],
    )
    assert result.metrics["eval_loss"] < result.metrics["train_loss"] < torch.tensor(len(tokenizer)).log()
    assert peft.LoraConfig.from_pretrained("out").lora_alpha == 8
    ids = result.tokenizer("After 3", return_tensors="pt").input_ids
    trained = result.merge_and_unload()(ids).logits
    torch.testing.assert_close(model(ids).logits, trained, atol=1e-4, rtol=0)
    again = heliotrope.load(result.folder.name)
    text = "After 3 comes 4"
    row = torch.tensor([[*result.tokenizer(text).input_ids, result.tokenizer.eos_token_id]])
    expected = result.merge_and_unload()(row, labels=row).loss.item()
    assert again.evaluate([{"text": text}])["eval_loss"] == pytest.approx(expected, abs=1e-3)
    with pytest.raises(HelioError, match="missing"):
        again.evaluate("missing.jsonl")
    with pytest.raises(HelioError, match="There is no run"):
        heliotrope.load("other")
    model.save_pretrained("own")
    base = model.unload()
    assert not torch.allclose(base(ids).logits, trained, atol=1e-3)
    load = transformers.AutoModelForCausalLM.from_pretrained
    for each in (
        peft.PeftModel.from_pretrained(base, "out"),
        load("out"),
        peft.PeftModel.from_pretrained(load(next(Path("runs/.models").iterdir())), "own"),
        load(result.save_model(merge=True)),
    ):
        torch.testing.assert_close(each(ids).logits, trained, atol=1e-4, rtol=0)
    torch.testing.assert_close(load(result.save_model())(ids).logits, trained)

    plain = transformers.LlamaForCausalLM(config)
    before = plain(ids).logits
    data = [{"text": f"After {n}"} for n in range(40)]
    result = heliotrope.train(model=plain, processing_class=tokenizer, data=data, max_steps=4, r=4)
    assert not torch.allclose(plain(ids).logits, before, atol=1e-3)
    assert isinstance(result.model, peft.PeftModel)
    for each in (plain, result.model.merge_and_unload()):
        torch.testing.assert_close(each(ids).logits, load(result)(ids).logits, atol=1e-4, rtol=0)
    with pytest.warns(UserWarning, match="NOT trained: the trained model has other layers"):
        result._update(LoadedModel(transformers.LlamaModel(config), tokenizer))
    with pytest.warns(UserWarning, match="stays untrained"):
        translate("serve", None, {"model": plain, "processing_class": tokenizer})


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
        "inner.warmupSteps": 0.03,
        "inner.zeroBased": True,
        "evaluation.everySteps": 5,
        "inner.schedule": "cosine",
        "inner.minLrRatio": 0,
        "inner.betas": [0.9, 0.95],
        "sequenceLength": 512,
        "checkpoints.keepBest": True,
        "reportTo": ["tensorboard"],
        "publish.hub": {"repo": "ada/tiny", "public": False},
        "seed": 9,
        "inner.weightDecay": 0,
        "inner.clipNorm": 1,
        "model.lora.rank": 4,
        "model.lora.alpha": 32,
        "model.lora.targets": ["q_proj", "v_proj"],
    }


@needs_host
def test_schedules_follow_those_of_transformers() -> None:
    torch = pytest.importorskip("torch")
    cases = list(itertools.product(("linear", "cosine", "constant_with_warmup"), (0, 3, 0.25), (5, 41)))
    script = """
const { resolveRunFile } = await import(process.argv[1] + '/coordinator/config/run-file.ts');
const { withOverrides } = await import(process.argv[1] + '/coordinator/config/overrides.ts');
console.log(JSON.stringify(JSON.parse(process.argv[2]).map((keys) => {
  const entries = Object.entries(keys).map(([key, value]) => ({ flag: key, key, value }));
  return resolveRunFile(JSON.stringify(withOverrides(undefined, {}, entries)), 'run.yaml', '.');
})));"""
    keys = [keys_of(data="a", lr_scheduler_type=a, warmup_steps=b, max_steps=c) for a, b, c in cases]
    node = [*HELIOTROPE[:2], "--input-type=module", "-e", script, (ROOT / "src").as_uri(), json.dumps(keys)]
    for (name, given, steps), job in zip(cases, json.loads(subprocess.check_output(node)), strict=True):
        assert "zeroBased" not in job["inner"]
        warmup = transformers.TrainingArguments(warmup_steps=given, use_cpu=True).get_warmup_steps(steps)
        optimizer = torch.optim.SGD([torch.zeros(1)], lr=1)
        factor = transformers.get_scheduler(name, optimizer, warmup, steps).lr_lambdas[0]
        for step in range(1, steps + 1):
            ours, theirs = schedule_factor(job, step), factor(step - 1)
            if step <= warmup or (name == "cosine" and warmup + 1 < step < steps):
                assert min(theirs, factor(step)) <= ours <= max(theirs, factor(step))
            else:
                assert ours == pytest.approx(theirs)


def test_one_notice_lists_the_unset_defaults_that_differ_from_those_of_trl() -> None:
    def remedies(**keywords: Any) -> list[str]:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            keys_of(model="a", **keywords)
        return re.findall(r"`(\w+)=", "".join(str(each.message) for each in caught))

    assert remedies(data="a.txt", lr=0.1, epochs=2, seed=1) == []
    assert remedies(train_dataset="a.txt", learning_rate=0.1, r=4) == [
        *("lr_scheduler_type", "eval_dataset", "load_best_model_at_end")
    ]
    assert remedies(args=trl.SFTConfig(use_cpu=True)) == ["eval_dataset"]


def test_the_targets_of_a_peft_model_are_shortened_only_if_they_stay_the_same() -> None:
    sizes = {"hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 2, "num_attention_heads": 2}

    def targets_of(targets: Any) -> list[str]:
        base = transformers.LlamaForCausalLM(transformers.LlamaConfig(vocab_size=8, **sizes))
        base.name_or_path = "a/b"
        model = peft.get_peft_model(base, peft.LoraConfig(target_modules=targets))
        return keys_of(model=model)["model.lora.targets"]

    assert targets_of("all-linear") == [f"{each}_proj" for each in ("down", "gate", "k", "o", "q", "up", "v")]
    assert targets_of(["0.mlp.up_proj"]) == ["0.mlp.up_proj"]


def test_a_callback_that_needs_the_model_is_refused_by_its_hook() -> None:
    hooks = {"on_log": print, "on_step_end": print}
    (problem,) = problems_of(callbacks=[type("Mine", (transformers.TrainerCallback,), hooks)()])
    assert re.match(r"callbacks: on_step_end of Mine .* Move that code to on_log", problem)


def test_a_quantization_config_selects_qlora() -> None:
    config = transformers.BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4")
    assert keys_of(quantization_config=config) == {"model.quantization": "nf4"}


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
        *("callbacks", "hub_token", "learning_rate", "neftune_noise_alpha"),
        *("train_dataset", "trian_dataset", "use_dora"),
    ]
    assert "trian_dataset: There is no such setting. Did you mean `train_dataset=`?" in problems
    assert str(ROOT / "docs/guides/pytorch.md") in "".join(problems)
    assert "hf_secret" not in "".join(problems)
    assert problems_of(peft_config=3)[0].endswith("Pass a LoraConfig or a dictionary.")


RULES = [(name, rule) for rules in _table()["rules"].values() for name, rule in rules.items()]


def test_every_remedy_is_python_that_is_accepted() -> None:
    scope = {"keys_of": keys_of, "LoraConfig": peft.LoraConfig}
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
  withOverrides(undefined, {}, entries.map(([key, value]) => ({ flag: key, key, value })));
}"""
    module = (ROOT / "src/coordinator/config/overrides.ts").as_uri()
    subprocess.check_call([*HELIOTROPE[:2], "--input-type=module", "-e", script, module, json.dumps(listed)])
