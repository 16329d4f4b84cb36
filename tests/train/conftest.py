"""Fixtures for the tests of training scripts."""

import importlib.util
import sys
import warnings
from typing import Any

import pytest


@pytest.fixture(autouse=True)
def no_script_file(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a trainer in this process from taking pytest's launcher for the training script.

    A script that changes while it runs gets no checkpoint. The launcher is a hard link into uv's
    cache, so its change time moves whenever another environment installs or removes pytest.
    """
    monkeypatch.delattr(sys.modules["__main__"], "__file__", raising=False)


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
