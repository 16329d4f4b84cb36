"""Six typical small models, each with a synthetic batch."""

from dataclasses import dataclass

import torch
from torch import nn
from torch.nn import functional

VOCABULARY = 2000


class NextWord(nn.Module):
    """An embedding, a recurrent layer and a projection to the vocabulary."""

    def __init__(self, cell: type[nn.LSTM | nn.GRU]) -> None:
        super().__init__()
        self.embedding = nn.Embedding(VOCABULARY, 64)
        self.rnn = cell(64, 128, batch_first=True)
        self.head = nn.Linear(128, VOCABULARY)

    def forward(self, tokens: torch.Tensor) -> object:
        """Return the logits of each position."""
        return self.head(self.rnn(self.embedding(tokens))[0])


class Block(nn.Module):
    """A pre-norm transformer block with four causal attention heads."""

    def __init__(self) -> None:
        super().__init__()
        self.qkv = nn.Sequential(nn.LayerNorm(64), nn.Linear(64, 192))
        self.projection = nn.Linear(64, 64)
        self.mlp = nn.Sequential(
            nn.LayerNorm(64), nn.Linear(64, 256), nn.ReLU(), nn.Linear(256, 64)
        )

    def forward(self, x: torch.Tensor) -> object:
        """Apply attention and the MLP, each with a residual connection."""
        query, key, value = self.qkv(x).unflatten(2, (3, 4, 16)).permute(2, 0, 3, 1, 4)
        heads = functional.scaled_dot_product_attention(query, key, value, is_causal=True)
        x = x + self.projection(heads.transpose(1, 2).flatten(2))
        return x + self.mlp(x)


class Transformer(nn.Module):
    """A language model with two blocks and learned positions."""

    def __init__(self) -> None:
        super().__init__()
        self.embedding = nn.Embedding(VOCABULARY, 64)
        self.positions = nn.Parameter(0.02 * torch.randn(32, 64))
        self.body = nn.Sequential(Block(), Block(), nn.LayerNorm(64), nn.Linear(64, VOCABULARY))

    def forward(self, tokens: torch.Tensor) -> object:
        """Return the logits of each position."""
        return self.body(self.embedding(tokens) + self.positions)


@dataclass(frozen=True)
class Workload:
    """A model, one batch and the name of the loss."""

    model: nn.Module
    inputs: torch.Tensor
    targets: torch.Tensor
    loss: str = "cross_entropy"

    def compute_loss(self) -> torch.Tensor:
        """Run the forward pass in PyTorch."""
        outputs = self.model(self.inputs)
        if self.loss == "mse":
            return functional.mse_loss(outputs, self.targets)
        return functional.cross_entropy(outputs.flatten(0, -2), self.targets.flatten())


def _mlp(activation: type[nn.Module], *sizes: int) -> list[nn.Module]:
    layers = [(nn.Linear(sizes[i], sizes[i + 1]), activation()) for i in range(len(sizes) - 1)]
    return [layer for pair in layers for layer in pair][:-1]


def _cnn(channels: list[int], kernel: int, padding: int, *sizes: int) -> nn.Module:
    model = nn.Sequential()
    for i in range(len(channels) - 1):
        convolution = nn.Conv2d(channels[i], channels[i + 1], kernel, padding=padding)
        model.extend([convolution, nn.ReLU(), nn.MaxPool2d(2)])
    return model.extend([nn.Flatten(), *_mlp(nn.ReLU, *sizes)])


def workloads() -> dict[str, Workload]:
    """Return the workloads by description."""
    torch.manual_seed(0)
    images = torch.randn(32, 3, 32, 32), torch.randint(10, (32,))
    text, rows = torch.randint(VOCABULARY, (16, 33)), torch.randn(32, 115)
    short, long = (text[:, :20], text[:, 1:21]), (text[:, :32], text[:, 1:])
    autoencoder = nn.Sequential(*_mlp(nn.Tanh, 115, 64, 16, 64, 115))
    return {
        "CNN, two 5×5 layers, batch 32": Workload(
            _cnn([3, 6, 16], 5, 0, 400, 120, 84, 10), *images
        ),
        "CNN, three 3×3 layers, batch 32": Workload(
            _cnn([3, 32, 64, 64], 3, 1, 1024, 64, 10), *images
        ),
        "LSTM 128, 16 × 20 tokens": Workload(NextWord(nn.LSTM), *short),
        "GRU 128, 16 × 20 tokens": Workload(NextWord(nn.GRU), *short),
        "transformer, 2 blocks, 16 × 32 tokens": Workload(Transformer(), *long),
        "autoencoder 115-64-16-64-115, batch 32": Workload(autoencoder, rows, rows, "mse"),
    }
