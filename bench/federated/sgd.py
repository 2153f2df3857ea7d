"""Local training for Flower and NVFLARE sites, with the same model, data and steps as Heliotrope."""

import numpy as np
import torch
from torch import nn


class Network(nn.Sequential):
    """The 2NN of McMahan et al. (arXiv 1602.05629, section 3), initialized like Heliotrope's MLP."""

    def __init__(self):
        super().__init__(nn.Linear(784, 200), nn.ReLU(), nn.Linear(200, 200), nn.ReLU(), nn.Linear(200, 10))
        random = torch.Generator().manual_seed(0)
        for layer in (self[0], self[2], self[4]):
            gain = 1 if layer is self[4] else 2
            nn.init.normal_(layer.weight, std=(gain / layer.in_features) ** 0.5, generator=random)
            nn.init.zeros_(layer.bias)


def images_of(stem, mean, deviation):
    """Reads STEM-images.idx and STEM-labels.idx."""
    pixels = np.fromfile(f"{stem}-images.idx", np.uint8)[16:].reshape(-1, 784)
    labels = np.fromfile(f"{stem}-labels.idx", np.uint8)[8:]
    features = (pixels.astype(np.float32) / 255 - mean) / deviation
    return torch.from_numpy(features), torch.from_numpy(labels.astype(np.int64))


class Site:
    """Iterates over its images in shuffled epochs that continue across rounds."""

    def __init__(self, folder, name, plan):
        torch.set_num_threads(1)
        self.plan = plan
        self.images, self.labels = images_of(f"{folder}/{name}", plan["mean"], plan["deviation"])
        self.random = torch.Generator().manual_seed(int(name.rsplit("-", 1)[1]))
        self.order = torch.empty(0, dtype=torch.int64)

    def train(self, model):
        """Runs one round of local steps. Returns the number of images used."""
        optimizer = torch.optim.SGD(model.parameters(), lr=self.plan["rate"])
        for _ in range(self.plan["steps"]):
            rows = self._draw(self.plan["batch"])
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(self.images[rows]), self.labels[rows]).backward()
            optimizer.step()
        return self.plan["steps"] * self.plan["batch"]

    def _draw(self, count):
        while len(self.order) < count:
            self.order = torch.cat([self.order, torch.randperm(len(self.images), generator=self.random)])
        rows, self.order = self.order[:count], self.order[count:]
        return rows


def accuracy(model, folder, plan):
    """Test accuracy."""
    images, labels = images_of(f"{folder}/test", plan["mean"], plan["deviation"])
    with torch.no_grad():
        return (model(images).argmax(1) == labels).float().mean().item()
