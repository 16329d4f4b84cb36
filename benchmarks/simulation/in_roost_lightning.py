"""The benchmark's task as a Lightning and Hydra script for `roost try`."""

import hydra
import roost.train as fl
from fashion_task import ALPHA, create_model, load
from lightning_task import fit
from omegaconf import DictConfig
from torch.utils.data import TensorDataset


@hydra.main(config_path="configs", config_name="train")
def main(config: DictConfig) -> None:
    """Train one client for one round."""
    x, y = fl.cache(load)("train")
    data, model = fl.shard(TensorDataset(x, y), labels=y, alpha=ALPHA), create_model()
    with fl.round(model, samples=len(data)):
        fit(config, model, data)


if __name__ == "__main__":
    main()
