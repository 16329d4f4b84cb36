"""Selecting, configuring and starting the MQTT broker of a local Roost."""

from roost.cli.broker.choice import BrokerPlan, parse_url, plan_broker

__all__ = ["BrokerPlan", "parse_url", "plan_broker"]
