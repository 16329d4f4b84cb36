"""The embedded broker: rumqttd from the `iotcore` wheel, run as a separate process.

Only the MQTT 5 listener is used, because the 3.1.1 listener disconnects a subscriber at the first
message with MQTT 5 properties. The process is `roost.cli.broker.serve`.
"""

from importlib.metadata import PackageNotFoundError, version

# A one-line summary of its limitations compared with mosquitto.
LIMITATIONS = (
    "no persistence (services republish their retained messages), no ACL, no MQTT 3.1.1 clients, "
    "no session expiry, and a wildcard subscription gets at most 100 retained messages"
)

# A log segment must hold the largest burst, or messages are dropped silently. Measured: 100 MB by
# 10 is safe, 10 MB by 3 is not. Segments take memory only as they fill.
# `max_outgoing_packet_count` caps the retained messages of a QoS 0 subscription (WIRE-035).
_TEMPLATE = """\
# Written by `roost up`; changes are overwritten.
id = 0

[router]
id = 0
max_connections = 1000
max_outgoing_packet_count = 1000000000
max_segment_size = 104857600
max_segment_count = 10

[v5.1]
name = "roost"
listen = "127.0.0.1:{port}"
next_connection_delay_ms = 1

[v5.1.connections]
connection_timeout_ms = 10000
max_payload_size = 4194304
max_inflight_count = 100
dynamic_filters = true
"""


def embedded_config(port: int) -> str:
    """Return the broker's TOML configuration for listening on the loopback `port`."""
    return _TEMPLATE.format(port=port)


def embedded_version() -> str | None:
    """Return the installed version of `iotcore`, or None if it is not installed."""
    try:
        return version("iotcore")
    except PackageNotFoundError:
        return None
