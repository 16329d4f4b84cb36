"""One step of plain SGD per round on a bfloat16 MLP. Argument: millions of parameters."""

import math
import sys

import roost.train as fl
import torch

LAYERS = 60
width = math.ceil(math.sqrt(int(sys.argv[1]) * 1e6 / LAYERS))
model = torch.nn.ModuleList(
    torch.nn.Linear(width, width, dtype=torch.bfloat16) for _ in range(LAYERS)
)
for layer in model:
    torch.nn.init.zeros_(layer.bias)  # A bias that is not zero has been trained.

with fl.round(model, samples=1):
    x = torch.randn(1, width, dtype=torch.bfloat16)
    for layer in model:
        x = x + 0.1 * layer(x)
    loss = x.float().square().mean()
    loss.backward()
    torch.optim.SGD(model.parameters(), lr=0.1).step()
    fl.log(loss=loss)
