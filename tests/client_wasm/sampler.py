"""A small network with an operator of most families, which tests use without PyTorch.

`sampler.safetensors` is its converted form. Run this file to write it again; the Swift package's
tests then need the new digest that `test_graph_models.py` reports.
"""

from pathlib import Path

import numpy as np
import torch
from roost.modeling.torch_models import model_from_torch
from roost.protocol.round.formats.model import encode_model
from torch import nn


class Sampler(nn.Module):
    """Two classes from three features."""

    def __init__(self):
        super().__init__()
        self.frozen = nn.Linear(3, 16).requires_grad_(requires_grad=False)
        self.image = nn.Sequential(
            nn.Conv2d(1, 6, 3, padding=1), nn.BatchNorm2d(6), nn.SiLU(), nn.MaxPool2d(2)
        )
        self.lstm = nn.LSTM(4, 6, batch_first=True)
        self.block = nn.TransformerEncoderLayer(6, 2, 7, activation="gelu", batch_first=True)
        self.head = nn.Linear(6, 2)

    def forward(self, x):
        """Return the logits."""
        x = self.image(self.frozen(x).view(-1, 1, 4, 4)).flatten(2)
        return self.head(self.block(self.lstm(x)[0]).mean(1))


if __name__ == "__main__":
    torch.manual_seed(0)
    example = np.random.default_rng(0).normal(size=(8, 3))
    model = model_from_torch(Sampler(), example, "cross_entropy")
    Path(__file__).with_suffix(".safetensors").write_bytes(encode_model(model))
