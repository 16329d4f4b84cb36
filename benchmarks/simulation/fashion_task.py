"""Fashion-MNIST and the two-layer MLP of McMahan et al. 2017, for all simulators."""

import gzip
import os
from pathlib import Path

import numpy as np
import torch
from torch import nn
from torch.utils.data import DataLoader, Dataset

ALPHA = 0.5


def read(name: str, offset: int) -> torch.Tensor:
    """Read the bytes of one file."""
    content = gzip.decompress(Path(os.environ["FASHION_MNIST"], f"{name}-ubyte.gz").read_bytes())
    return torch.tensor(np.frombuffer(content, np.uint8, offset=offset))


def load(part: str) -> tuple[torch.Tensor, torch.Tensor]:
    """Return normalized images and their labels."""
    x = read(f"{part}-images-idx3", 16).view(-1, 784).float() / 255
    return (x - 0.286) / 0.353, read(f"{part}-labels-idx1", 8).long()


def create_model() -> nn.Module:
    """Return an untrained MLP."""
    return nn.Sequential(
        nn.Linear(784, 200), nn.ReLU(), nn.Linear(200, 200), nn.ReLU(), nn.Linear(200, 10)
    )


def train(model: nn.Module, data: Dataset) -> float:
    """Train for one epoch, and return the last loss."""
    optimizer = torch.optim.SGD(model.parameters(), lr=0.05)
    for x, y in DataLoader(data, batch_size=32, shuffle=True):
        optimizer.zero_grad()
        loss = nn.functional.cross_entropy(model(x), y)
        loss.backward()
        optimizer.step()
    return loss.item()
