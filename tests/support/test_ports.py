"""Ports for the servers of tests."""

from itertools import chain

import pytest

from tests.support import ports


def test_free_port_never_returns_the_same_port_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """A concurrent test run may try the port before its server listens."""
    first = ports.free_port()
    monkeypatch.setattr(ports, "_ROWS", chain([first], ports._rows()))
    assert ports.free_port() != first
