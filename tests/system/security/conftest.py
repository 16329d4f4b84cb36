"""Fixtures for a broker with TLS and users."""

from tests.support.secured_broker import (
    admin_client,
    connect,
    folder,
    secured_broker,
    serve,
    shared_broker,
)

__all__ = ["admin_client", "connect", "folder", "secured_broker", "serve", "shared_broker"]
