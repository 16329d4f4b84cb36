"""Fixtures for devices behind a proxy."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.proxied_network import ProxiedNetwork, proxied_network


@pytest.fixture
def network(tmp_path: Path) -> Iterator[ProxiedNetwork]:
    """Yield the machines of a server and a proxy."""
    with proxied_network(tmp_path) as machines:
        yield machines
