"""Trains with DP-SGD from Opacus as one site of a run. Needs `pip install opacus`.

Host:           heliotrope serve examples/pytorch/dp_sgd.yaml
Each site:      HELIOTROPE_INVITATION='https://…' HELIOTROPE_HOME=north python examples/pytorch/dp_sgd.py
"""

import torch
from opacus import PrivacyEngine
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import heliotrope

EPOCHS_ALONE = 5

torch.set_num_threads(1)
# Synthetic stand-ins for a site's records.
features = torch.randn(4_000, 10)
records = TensorDataset(features, (features[:, :3].sum(1) > 0).long())

model = nn.Sequential(nn.Linear(10, 32), nn.ReLU(), nn.Linear(32, 2))
engine = PrivacyEngine(accountant="rdp")
model, optimizer, loader = engine.make_private(
    module=model,
    optimizer=torch.optim.SGD(model.parameters(), 0.5),
    data_loader=DataLoader(records, batch_size=100),
    noise_multiplier=1.5,
    max_grad_norm=1.0,
)

with heliotrope.join(None, model, optimizer, privacy_engine=engine) as island:
    epoch = 0
    while not island.should_stop and (island.is_in_run or epoch < EPOCHS_ALONE):
        for inputs, labels in loader:
            nn.functional.cross_entropy(model(inputs), labels).backward()
            optimizer.step()
            optimizer.zero_grad()
            if island.should_stop:
                break
        epoch += 1

# Opacus counts only this process's steps. The privacy ledger also counts earlier attempts and other runs.
print(f"Opacus: ε {engine.get_epsilon(1e-5):.2f} at δ 1e-5")
