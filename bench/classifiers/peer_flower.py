"""`python peer_flower.py PLAN [SITE]`: Flower's FedAvg on all weights, as the server or as one site.

Each site holds out a tenth of its rows and keeps its optimizer between rounds. The server saves the last model,
and prints its accuracy and loss on all held-out rows.
"""

import itertools
import json
import random
import sys
from collections.abc import Iterator
from typing import Any

import flwr
import torch
import transformers
from examples import Example, accuracy, load, read

plan = json.loads(sys.argv[1])
transformers.set_seed(1)
model, processor, batch_of = load(plan["base"], sorted(label for _, label in read(plan["examples"])))


def weights() -> list[Any]:
    return [each.detach().numpy() for each in model.parameters()]


@torch.no_grad()
def take(arrays: list[Any]) -> None:
    for parameter, array in zip(model.parameters(), arrays, strict=True):
        parameter.copy_(torch.from_numpy(array))


def split(file: str) -> tuple[list[Example], list[Example]]:
    rows = read(file)
    return [row for i, row in enumerate(rows) if i % 10], rows[::10]


def shuffled(rows: list[Example]) -> Iterator[Example]:
    for epoch in itertools.count():
        yield from random.Random(epoch).sample(rows, len(rows))


class Site(flwr.client.NumPyClient):
    def __init__(self, file: str) -> None:
        self.rows = split(file)[0]
        self.order, steps = shuffled(self.rows), plan["rounds"] * plan["roundSteps"]
        self.optimizer = torch.optim.AdamW(model.parameters(), plan["rate"], fused=True)
        self.schedule = transformers.get_linear_schedule_with_warmup(self.optimizer, steps // 10, steps)

    def fit(self, parameters: list[Any], config: Any) -> tuple[list[Any], int, dict[str, Any]]:
        take(parameters)
        model.train()
        for _ in range(plan["roundSteps"]):
            self.optimizer.zero_grad()
            model(**batch_of(list(itertools.islice(self.order, 16)))).loss.backward()
            torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
            self.optimizer.step()
            self.schedule.step()
        return weights(), len(self.rows), {}


def evaluate(number: int, parameters: list[Any], _config: Any) -> None:
    if number == plan["rounds"]:
        take(parameters)


if len(sys.argv) > 2:
    torch.set_num_threads(1)
    flwr.client.start_client(
        server_address=plan["address"], client=Site(sys.argv[2]).to_client(), max_wait_time=300
    )
else:
    sites = len(plan["sites"])
    strategy = flwr.server.strategy.FedAvg(
        fraction_evaluate=0,
        min_fit_clients=sites,
        min_available_clients=sites,
        accept_failures=False,
        evaluate_fn=evaluate,
        initial_parameters=flwr.common.ndarrays_to_parameters(weights()),
    )
    config = flwr.server.ServerConfig(num_rounds=plan["rounds"])
    flwr.server.start_server(server_address=plan["address"], config=config, strategy=strategy)
    model.save_pretrained(plan["out"])
    processor.save_pretrained(plan["out"])
    held_out = [row for file in plan["sites"] for row in split(file)[1]]
    with torch.no_grad():
        loss = float(model.eval()(**batch_of(held_out)).loss)
    print(json.dumps({"accuracy": accuracy(model, batch_of, held_out), "loss": loss}))
