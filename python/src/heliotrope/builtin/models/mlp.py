"""A multilayer perceptron with the parameter names of `torch.nn.Sequential(Linear, ReLU, …, Linear)`."""

from __future__ import annotations

from collections.abc import Sequence

from torch import Tensor, nn

from heliotrope.builtin.models.layers import Dense, Dropout, ParameterKind, drop


class Mlp(nn.Sequential):
    lora_targets = ()

    def __init__(self, inputs: int, hidden: Sequence[int], outputs: int) -> None:
        widths = [inputs, *hidden]
        inner = [
            layer
            for a, b in zip(widths, hidden, strict=False)
            for layer in (Dense(a, b, bias=True), nn.ReLU())
        ]
        super().__init__(*inner, Dense(widths[-1], outputs, bias=True, kind=ParameterKind("embedding")))
        self.dropout_widths = list(hidden)

    def forward(self, x: Tensor, dropout: Dropout | None = None) -> Tensor:
        """[batch, outputs] of features [batch, inputs]."""
        for number, layer in enumerate(self):
            x = layer(x)
            if isinstance(layer, nn.ReLU):
                x = drop(x, dropout, number // 2)
        return x
