"""Fixtures for the tests of training scripts."""

import importlib.util
import random
import sys
import warnings
from typing import Any

import numpy as np
import pytest
from roost.train import privacy, trainer
from roost.train.datasets import people
from roost.train.dp import dp_probe_rows, dp_probe_steps, private_round

from tests.support.entropy import ENTROPY, SEEDED_OS, SEEDED_SECRETS


@pytest.fixture(autouse=True)
def no_script_file(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a trainer in this process from taking pytest's launcher for the training script.

    A script that changes while it runs gets no checkpoint. The launcher is a hard link into uv's
    cache, so its change time moves whenever another environment installs or removes pytest.
    """
    monkeypatch.delattr(sys.modules["__main__"], "__file__", raising=False)


@pytest.fixture(autouse=True)
def seeded_randomness(monkeypatch: pytest.MonkeyPatch) -> None:
    """Seed the secret noise of a trainer in this process, and the data that tests draw."""
    monkeypatch.setattr(privacy, "os", SEEDED_OS)
    for module in (people, dp_probe_rows, dp_probe_steps, private_round, trainer):
        monkeypatch.setattr(module, "secrets", SEEDED_SECRETS)
    seed = ENTROPY.getrandbits(31)
    random.seed(seed)
    np.random.seed(seed)  # noqa: NPY002 - scripts draw from there
    if loaded_torch := sys.modules.get("torch"):
        loaded_torch.default_generator.manual_seed(seed)


@pytest.fixture(scope="session")
def torch() -> Any:
    """Return PyTorch, or skip with the reason: no lock file has it, `make torch` installs it."""
    if importlib.util.find_spec("torch") is None:
        pytest.skip("SKIPPED LOUDLY: PyTorch is not installed here; `make torch` does it")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        import torch  # noqa: PLC0415 - it may be absent
    torch.set_num_threads(2)
    return torch
