"""The load-balancing loss. The reference is the loss of `transformers` on one record at a time."""

import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch

from heliotrope.engine.policy import policy_gradient
from tests.builtin.tiny_bases import RECORDS, batch_of, job_of, learner_of, tiny_model


def routed_model(enabled=True):
    model = tiny_model("mixtral")
    model.config.output_router_logits = enabled
    model.config.router_aux_loss_coef = model.router_aux_loss_coef = 0.5
    return model


def gradient_of(learner):
    return torch.cat([parameter.grad.flatten() for parameter in learner.parameters.values()])


def assert_adds_router_gradient(train, records, weights, folder, **settings):
    """`train` runs with and without the router loss, and must return the same."""
    gradients, results = [], []
    for enabled in (False, True):
        model = routed_model(enabled)
        job = job_of(model) | settings
        job["inner"]["recompute"] = True
        learner = learner_of(job, model, folder)
        results.append(train(learner))
        gradients.append(gradient_of(learner))
    loss = sum(
        0.5 * weight * model(torch.tensor(ids[:-1])[None]).aux_loss
        for (ids, _), weight in zip(records, weights, strict=True)
    )
    parameters = [model.get_parameter(name) for name in learner.parameters]
    expected = torch.cat(
        [each.flatten() for each in torch.autograd.grad(loss, parameters, materialize_grads=True)]
    )
    assert results[0] == results[1]
    assert (gradients[1] - gradients[0] - expected).norm() < 1e-3 * expected.norm()


@pytest.mark.parametrize("packing", [False, True])
def test_changes_the_gradient_but_no_reported_loss(packing, tmp_path):
    """Records share one sequence. With `data.packing`, they are padded like windows of a text."""

    def train(learner):
        return learner.evaluate([batch_of()]).loss_sum, learner.step(batch_of()).loss

    targets = [len(ids) - prompt for ids, prompt in RECORDS]
    weights = [count / sum(targets) for count in targets]
    assert_adds_router_gradient(train, RECORDS, weights, tmp_path, data={"packing": packing})


def test_dpo(tmp_path):
    def train(learner):
        return learner.step(batch_of(pairs=2)).loss

    assert_adds_router_gradient(train, RECORDS, [0.25] * 4, tmp_path, dpo={"beta": 0.1})


def test_grpo(tmp_path):
    records = [RECORDS[0], RECORDS[2]]
    lengths = [[prompt, len(ids) - prompt] for ids, prompt in records]
    count = sum(completion for _, completion in lengths)
    request = {"lengths": lengths, "temperature": 1, "clip": 0.2, "klWeight": 0, "tokenWeight": 1 / count}
    payload = torch.cat([*(torch.tensor(ids) for ids, _ in records), torch.zeros(3 * count)])

    def train(learner):
        return policy_gradient(learner, request, payload)[:-1].tolist()

    assert_adds_router_gradient(train, records, [n / count for _, n in lengths], tmp_path)
