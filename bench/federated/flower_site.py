"""`python flower_site.py FOLDER ADDRESS NAME`: one Flower client; runs until the server finishes."""

import json
import sys

import flwr
import torch
from sgd import Network, Site

folder, address, name = sys.argv[1:]
with open(f"{folder}/plan.json") as file:
    site = Site(folder, name, json.load(file))


class Client(flwr.client.NumPyClient):
    model = Network()

    def fit(self, parameters, config):
        self.model.load_state_dict(dict(zip(self.model.state_dict(), map(torch.tensor, parameters), strict=True)))
        images = site.train(self.model)
        return [tensor.numpy() for tensor in self.model.state_dict().values()], images, {}


flwr.client.start_client(server_address=address, client=Client().to_client(), max_wait_time=60)
