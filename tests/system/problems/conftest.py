"""Fixtures of the tests of open problems."""

from tests.architecture.conftest import mosquitto, start_mosquitto

__all__ = ["mosquitto", "start_mosquitto"]
