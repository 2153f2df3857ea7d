"""Training script that NVFLARE runs on each site."""

import json
import sys

import nvflare.client as flare
from sgd import Network, Site

flare.init()
folder = sys.argv[1]
with open(f"{folder}/plan.json") as file:
    site = Site(folder, flare.get_site_name(), json.load(file))
model = Network()
while flare.is_running():
    received = flare.receive()
    if received is None:
        break
    model.load_state_dict(received.params)
    images = site.train(model)
    flare.send(flare.FLModel(params=model.state_dict(), meta={"NUM_STEPS_CURRENT_ROUND": images}))
