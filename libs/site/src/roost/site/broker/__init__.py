"""Selecting, configuring and starting the MQTT broker of a local Roost."""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = ["BrokerLaunchPlan", "parse_broker_url", "plan_broker"]

if TYPE_CHECKING:
    from roost.site.broker.selection import BrokerLaunchPlan, parse_broker_url, plan_broker
else:

    def __getattr__(name: str) -> object:
        """Import on first use: the embedded broker's process needs no protocol models."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.selection"), name)
