"""Workarounds for rumqttd, the embedded broker (WIRE-035).

Its retained messages deviate from MQTT in two ways. It sends none for a filter that the session
already holds, so a service must unsubscribe first. At QoS 1 it also drops the retained messages
that exceed its fixed window of 100, whereas its limit at QoS 0 is configurable. It loses no QoS 0
message within a connection, and the next connection receives the retained state again.

The embedded broker's relay serves retained messages itself, at QoS 0 and without these limits.
"""

from typing import Final

from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.mqtt.incoming import has_wildcard, is_state_subscription

_CONNACK_PROPERTIES: Final = {"TopicAliasMaximum": 4096}


def is_rumqttd(connack: Properties | None) -> bool:
    """Return whether the properties of a CONNACK are exactly those that rumqttd sends."""
    return connack is not None and connack.json() == _CONNACK_PROPERTIES  # type: ignore[no-untyped-call]


def unsupported_topic(topic: str) -> str | None:
    """Return an error message if publishing to a topic would crash rumqttd's router, else None."""
    if topic[:1].isascii():
        return None
    return f"{topic}: the embedded broker requires an ASCII first character; or install Mosquitto"


def uncapped_options(topic_filter: str, options: SubscribeOptions) -> SubscribeOptions:
    """Return the options with which rumqttd delivers all the retained state of a filter."""
    is_capped = is_state_subscription(options) and has_wildcard(topic_filter)
    return SubscribeOptions(qos=0) if is_capped else options
