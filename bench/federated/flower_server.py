"""`python flower_server.py FOLDER ADDRESS`: FedAvg over all sites; prints the final test accuracy as JSON."""

import json
import sys

import flwr
import torch
from flwr.common import ndarrays_to_parameters, parameters_to_ndarrays
from sgd import Network, accuracy


class RecordingFedAvg(flwr.server.strategy.FedAvg):
    """FedAvg that stores the latest global model."""

    newest = None

    def aggregate_fit(self, server_round, results, failures):
        if failures:
            raise RuntimeError(f"round {server_round}: {failures}")
        merged = super().aggregate_fit(server_round, results, failures)
        self.newest = merged[0]
        return merged


folder, address = sys.argv[1:]
with open(f"{folder}/plan.json") as file:
    plan = json.load(file)
model = Network()
full_participation = {"min_fit_clients": plan["sites"], "min_available_clients": plan["sites"]}
initial = ndarrays_to_parameters([tensor.numpy() for tensor in model.state_dict().values()])
strategy = RecordingFedAvg(fraction_evaluate=0, initial_parameters=initial, **full_participation)
config = flwr.server.ServerConfig(num_rounds=plan["rounds"])
flwr.server.start_server(server_address=address, config=config, strategy=strategy)
trained = map(torch.from_numpy, parameters_to_ndarrays(strategy.newest))
model.load_state_dict(dict(zip(model.state_dict(), trained, strict=True)))
print(json.dumps({"accuracy": accuracy(model, folder, plan)}))
