"""Fine-tunes a pretrained ResNet-18 as one site of a run with secure aggregation. Needs `pip install timm`.

Host:           heliotrope serve examples/pytorch/resnet.yaml
Each site:      HELIOTROPE_INVITATION='https://…' HELIOTROPE_HOME=north python examples/pytorch/resnet.py
"""

import timm
import torch
from torch import nn

import heliotrope

SIDE, BATCH, STEPS = 32, 16, 30


def scans(count: int) -> tuple[torch.Tensor, torch.Tensor]:
    """Synthetic stand-ins for a site's images: noise, with a bright square in class 1."""
    images, labels = torch.randn(count, 3, SIDE, SIDE), torch.randint(2, (count,))
    images[labels == 1, :, 8:24, 8:24] += 2
    return images, labels


# Several sites may share this machine.
torch.set_num_threads(1)
(images, labels), (held_out, held_out_labels) = scans(256), scans(32)
model = timm.create_model("resnet18.a1_in1k", pretrained=True, num_classes=2)
optimizer = torch.optim.AdamW(model.parameters(), 1e-3)


def evaluate(part: int, of: int) -> tuple[float, int]:
    """The summed loss and the number of images. The host sees both without masks."""
    expected = held_out_labels[part::of]
    loss = nn.functional.cross_entropy(model(held_out[part::of]), expected, reduction="sum")
    return float(loss), len(expected)


with heliotrope.join(
    None, model, optimizer, examples=len(images), evaluate=evaluate, require_secure_aggregation=True
) as island:
    step = 0
    while not island.should_stop and (island.is_in_run or step < STEPS):
        batch = torch.randint(len(images), (BATCH,))
        nn.functional.cross_entropy(model(images[batch]), labels[batch]).backward()
        optimizer.step()
        optimizer.zero_grad()
        step += 1

with torch.no_grad():
    accuracy = (model.eval()(held_out).argmax(1) == held_out_labels).float().mean()
print(f"after {step} steps, the accuracy on this site's held-out images is {accuracy:.0%}")
