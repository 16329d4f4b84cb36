"""Fixtures for a broker with TLS and users, and for the `roost` command."""

from tests.support.cli import roost, state
from tests.support.secured_broker import (
    admin_client,
    connect,
    folder,
    secured_broker,
    serve,
    shared_broker,
)

__all__ = [
    "admin_client",
    "connect",
    "folder",
    "roost",
    "secured_broker",
    "serve",
    "shared_broker",
    "state",
]
