"""Selecting, configuring and starting the MQTT broker of a local Roost."""

from roost.site.broker.selection import BrokerLaunchPlan, parse_broker_url, plan_broker

__all__ = ["BrokerLaunchPlan", "parse_broker_url", "plan_broker"]
