"""The benchmark's task with Lightning, which writes logs and a checkpoint for each client."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import hydra
import lightning
import torch
from hydra.utils import instantiate
from omegaconf import DictConfig
from torch import nn
from torch.utils.data import DataLoader, Dataset


class Classifier(lightning.LightningModule):
    """A model with its loss and optimizer."""

    def __init__(self, model: nn.Module, lr: float) -> None:
        super().__init__()
        self.model, self.lr = model, lr

    def training_step(self, batch: list[torch.Tensor]) -> torch.Tensor:
        """Log and return the loss."""
        loss = nn.functional.cross_entropy(self.model(batch[0]), batch[1])
        self.log("loss", loss)
        return loss

    def configure_optimizers(self) -> torch.optim.Optimizer:
        """Return plain SGD."""
        return torch.optim.SGD(self.parameters(), lr=self.lr)


def fit(config: DictConfig, model: nn.Module, data: Dataset) -> None:
    """Train for one epoch."""
    loader = DataLoader(data, batch_size=config.batch_size, shuffle=True)
    instantiate(config.trainer).fit(Classifier(model, config.lr), loader)


def create_train_function(*, starts_once: bool) -> Callable[[nn.Module, Dataset], None]:
    """Return `fit` for a plain loop, with Hydra started now or in each call."""
    start = hydra.main(str(Path(__file__).with_name("configs")), "train")
    if not starts_once:
        return lambda model, data: start(lambda config: fit(config, model, data))()
    configs: list[DictConfig] = []
    start(lambda config: configs.append(config))()  # noqa: PLW0108 - Hydra needs a Python function
    return partial(fit, configs[0])
