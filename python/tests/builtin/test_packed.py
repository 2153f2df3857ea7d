"""Packed records and shared prefixes. The reference is unmodified `transformers` on one record at a time."""

# ruff: noqa: E402
from dataclasses import replace
from unittest.mock import patch

import pytest

transformers = pytest.importorskip("transformers", reason="transformers is not installed")
import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812

from heliotrope.builtin.batch import Batch
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.packed import Packed
from heliotrope.engine.policy import policy_gradient, score
from tests.builtin.shallow_bases import shallow_model
from tests.builtin.test_router_loss import assert_adds_router_gradient, gradient_of
from tests.builtin.test_transformers_model import SIMILAR_TYPES, assert_same_gradient, assert_trains_like
from tests.builtin.tiny_bases import (
    BRANCHES,
    CPU,
    RECORDS,
    SETTINGS,
    VOCABULARY,
    all_linear,
    batch_of,
    computed_tokens,
    job_of,
    learner_of,
    tiny_model,
)
from tests.soak import in_soak

# The 50 + 20 + 30 + 24 distinct tokens of `BRANCHES` and a repeated one, rounded up to a multiple of 16.
NODES = 128


def builtin_job(model, **settings):
    job = job_of(model, **settings)
    del job["model"]["tensors"]
    return job


def log_probs_of(model, ids, prompt):
    ids = torch.tensor(ids)
    return -F.cross_entropy(model(ids[None, :-1]).logits[0, prompt - 1 :], ids[prompt:], reduction="none")


def test_sorted_rows_share_all_but_their_last_token():
    random = np.random.default_rng(0)
    # 256 and 1 are ordered differently as bytes and as numbers.
    rows = sorted((random.choice([1, 2, 256], random.integers(1, 7)) for _ in range(60)), key=bytes)
    packed, prefixes = Packed(rows, CPU, shares=True), {}
    for row, places in zip(rows, packed.places, strict=True):
        assert packed.tokens[0, places].tolist() == row.tolist()
        assert packed.positions[0, places].tolist() == list(range(len(row)))
        for depth, place in enumerate(places):
            assert prefixes.setdefault(place, tuple(row[: depth + 1])) == tuple(row[: depth + 1])
    repeated_rows = len(rows) - len({tuple(row) for row in rows})
    assert sorted(prefixes) == list(range(len(set(prefixes.values())) + repeated_rows))


@pytest.mark.parametrize("model_type", ["qwen3", "gemma3_text", "gpt_oss"])
def test_unrelated_records_are_one_pass_without_padding(model_type, tmp_path):
    model = shallow_model(model_type)
    learner = learner_of((builtin_job if model_type == "qwen3" else job_of)(model), model, tmp_path)
    passes = computed_tokens(learner.model)
    assert_trains_like(learner, model, RECORDS)
    # 19 + 100 + 6 + 39 tokens, rounded up to a multiple of 16.
    assert passes == [176, 176]


def test_a_context_may_be_shorter_than_the_filler(tmp_path):
    model, ids = shallow_model("qwen3"), RECORDS[0][0][:4]
    learner = learner_of(builtin_job(model) | {"context": 3}, model, tmp_path)
    batch = Batch(ids[None, :-1], ids[None, 1:], np.ones((1, 3), np.float32))
    assert learner.step(batch).loss == pytest.approx(-log_probs_of(model, ids, 1).mean().item(), abs=1e-5)


def test_a_recurrent_model_keeps_its_rows(tmp_path):
    model = shallow_model("lfm2")
    learner = learner_of(job_of(model), model, tmp_path)
    passes = computed_tokens(learner.model)
    learner.step(batch_of())
    assert passes == [100, 2 * 48, 16]


def test_records_fill_passes_of_the_planned_size(tmp_path):
    model, recorded = shallow_model("qwen3"), []
    learner = learner_of(builtin_job(model), model, tmp_path)
    learner.plan = replace(learner.plan, micro_rows=1)
    learner._passes.after_micro_batch = recorded.append
    assert_trains_like(learner, model, RECORDS)
    assert recorded == [[1], [3, 0, 2]]


# Windows and shared key-value layers; sinks, experts and eager attention; a fused projection.
@pytest.mark.parametrize(
    "model_type",
    [
        *("gemma4_text", "gpt_oss", "phi3"),
        *in_soak(["gpt_neox", "mixtral", "phi", *(each for each in SIMILAR_TYPES if each != "qwen3_5_text")]),
    ],
)
def test_transformers_models_with_lora_and_checkpointing(model_type, tmp_path):
    model = shallow_model(model_type)
    job = job_of(model, lora=all_linear(model))
    job["inner"]["recompute"] = True
    learner = learner_of(job, model, tmp_path)
    passes = computed_tokens(learner.model)
    assert_trains_like(learner, model, BRANCHES)
    assert passes == [NODES, NODES]


@pytest.mark.parametrize("model_type", ["qwen3", "gpt2"])
def test_all_weights_of_the_builtin_families(model_type, tmp_path):
    with patch.dict(SETTINGS, {"n_embd": 64, "n_head": 4, "n_layer": 2}):
        model = shallow_model(model_type)
    learner = learner_of(builtin_job(model), model, tmp_path)
    passes = computed_tokens(learner.model)
    assert_trains_like(learner, model, BRANCHES)
    assert passes == [NODES, NODES]
    assert learner.step(batch_of(BRANCHES)).tokens == sum(len(ids) - prompt for ids, prompt in BRANCHES)


def test_dropout_shares_no_prefix(tmp_path):
    model = shallow_model("qwen3")
    job = builtin_job(model)
    job["inner"]["dropout"] = 0.2
    learner = learner_of(job, model, tmp_path)
    passes = computed_tokens(learner.model)
    learner.step(batch_of(BRANCHES))
    assert passes == [69 + 80 + 94 + 69 + 8]


@pytest.mark.parametrize(("trained_context", "shares"), [(100, True), (64, False)])
def test_longrope_packs_only_while_all_rows_have_the_same_frequencies(trained_context, shares):
    model = shallow_model("phi3")
    job, factors = job_of(model), {"short_factor": [1] * 8, "long_factor": [4] * 8}
    config, limit = job["model"]["config"], {"original_max_position_embeddings": trained_context}
    config |= limit | {
        "rope_parameters": config["rope_parameters"] | factors | limit | {"rope_type": "longrope"}
    }
    with torch.device("meta"):
        assert build_model(job, VOCABULARY, [], 0).packs == shares


def test_the_router_loss_counts_a_shared_token_in_each_of_its_rows(tmp_path):
    def train(learner):
        passes = computed_tokens(learner.model)
        loss = learner.step(batch_of(BRANCHES)).loss
        assert passes == [NODES]
        return loss

    targets = np.array([len(ids) - prompt for ids, prompt in BRANCHES])
    assert_adds_router_gradient(train, BRANCHES, (targets / targets.sum()).tolist(), tmp_path)


def test_a_recorded_micro_batch_has_the_gradient_of_its_rows(tmp_path):
    """A verifier recomputes the listed rows, perhaps without shared prefixes."""
    model, recorded = shallow_model("qwen3"), []
    learner = learner_of(builtin_job(model), model, tmp_path)
    records = [BRANCHES[0], RECORDS[2], BRANCHES[1], RECORDS[3], BRANCHES[2]]
    learner.plan = replace(learner.plan, micro_rows=1, checkpointed_layers=learner.model.layer_count)
    learner._passes.after_micro_batch = lambda rows: recorded.append((rows, gradient_of(learner)))
    learner.step(batch_of(records))
    assert sorted(row for rows, _ in recorded for row in rows) == [0, 1, 2, 3, 4]
    assert 1 < len(recorded) < 5
    count, before = sum(len(ids) - prompt for ids, prompt in records), 0
    for rows, after in recorded:
        loss = -sum(log_probs_of(model, *records[row]).sum() for row in rows) / count
        parts = torch.autograd.grad(loss, [model.get_parameter(name) for name in learner.parameters])
        expected = torch.cat([each.flatten() for each in parts])
        assert (after - before - expected).norm() < 2e-4 * expected.norm()
        before = after


@pytest.mark.parametrize("is_builtin", [True, False])
def test_dpo_pairs_are_one_pass_of_each_model(is_builtin, tmp_path):
    model = shallow_model("qwen3")
    learner = learner_of(
        (builtin_job if is_builtin else job_of)(model) | {"dpo": {"beta": 0.3}}, model, tmp_path
    )
    # The second pair has nothing in common.
    records = [(BRANCHES[0][0], 50), (BRANCHES[1][0], 50), RECORDS[0], RECORDS[2]]
    before = torch.stack([log_probs_of(model, *record).sum() for record in records]).detach()
    for name, parameter in learner.parameters.items():
        model.get_parameter(name).data.copy_(parameter.data.add_(0.003 * torch.randn_like(parameter)))
    ratios = torch.stack([log_probs_of(model, *record).sum() for record in records]) - before
    loss = -F.logsigmoid(0.3 * (ratios[::2] - ratios[1::2])).mean()

    passes = [computed_tokens(each) for each in learner._models]
    assert learner.step(batch_of(records, pairs=2)).loss == pytest.approx(loss.item(), abs=1e-4)
    assert passes == [[128]] * 2
    assert_same_gradient(
        learner, torch.autograd.grad(loss, list(map(model.get_parameter, learner.parameters)))
    )


def test_a_grpo_group_computes_its_prompt_once(tmp_path):
    model = shallow_model("qwen3")
    learner = learner_of(builtin_job(model), model, tmp_path)
    records = [(ids, 50) for ids, _ in BRANCHES]
    log_probs = torch.cat([log_probs_of(model, *record) for record in records])
    advantages, old = torch.linspace(-1, 2, len(log_probs)), log_probs.detach()
    terms = torch.stack([advantages, old, old], 1).flatten()
    payload = torch.cat([*(torch.tensor(ids) for ids, _ in records), terms])
    lengths = [[prompt, len(ids) - prompt] for ids, prompt in records]
    request = {"lengths": lengths, "temperature": 1, "clip": 0.2, "klWeight": 0}

    passes = computed_tokens(learner.model)
    torch.testing.assert_close(score(learner, request, payload)[::2], old, atol=1e-4, rtol=0)
    policy_gradient(learner, request, payload)
    assert passes == [NODES, NODES]
    # On policy, the gradient is that of REINFORCE.
    loss = -(advantages * log_probs).sum()
    assert_same_gradient(
        learner, torch.autograd.grad(loss, list(map(model.get_parameter, learner.parameters)))
    )
    # No completion is left if all of a group have the same reward.
    assert policy_gradient(learner, request | {"lengths": []}, torch.zeros(0)).tolist() == [0]


@pytest.mark.parametrize("checkpointed", [0, 2, 6])
def test_shared_prefixes_save_no_more_for_the_backward_pass_than_a_planned_row(checkpointed, tmp_path):
    with patch.dict(SETTINGS, {"num_hidden_layers": 6, "intermediate_size": 256}):
        model = tiny_model("qwen3")
    learner = learner_of(builtin_job(model), model, tmp_path)
    learner.plan = replace(learner.plan, micro_rows=1, checkpointed_layers=checkpointed, spare_bytes=0)
    weights, saved, totals = {p.untyped_storage().data_ptr() for p in learner.parameters.values()}, {}, []

    def pack(tensor):
        if (address := tensor.untyped_storage().data_ptr()) not in weights:
            saved[address] = tensor.untyped_storage().nbytes()
        return tensor

    def after_micro_batch(_rows):
        totals.append(sum(saved.values()))
        saved.clear()

    learner._passes.after_micro_batch = after_micro_batch
    with torch.autograd.graph.saved_tensors_hooks(pack, lambda tensor: tensor):
        learner.step(batch_of([RECORDS[1]]))
        learner.step(batch_of(BRANCHES))
    full_row, *packs = totals
    assert max(packs) <= full_row
    # More tokens than one row's need layers that are not yet checkpointed. Two records are the same.
    assert (len(packs) < len(BRANCHES) - 1) == (checkpointed < 6)
