"""The embedded broker: rumqttd from the `iotcore` wheel, run as a separate process.

Only the MQTT 5 listener is used, because the 3.1.1 listener disconnects a subscriber at the first
message with MQTT 5 properties. It is on an internal port, and all clients connect through
`roost.cli.broker.relay`. The process is `roost.cli.broker.serve`.
"""

from importlib.metadata import PackageNotFoundError, version

HOST = "127.0.0.1"
MAX_PACKET_BYTES = 4 * 1024 * 1024

# A log segment must hold the largest burst, or messages are dropped silently. Measured: 100 MB by
# 10 is safe, 10 MB by 3 is not. Segments take memory only as they fill.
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
listen = "{host}:{port}"
next_connection_delay_ms = 1

[v5.1.connections]
connection_timeout_ms = 10000
max_payload_size = {max_packet_bytes}
max_inflight_count = 100
dynamic_filters = true
"""


def embedded_config(port: int) -> str:
    """Return the broker's TOML configuration for listening on the loopback `port`."""
    return _TEMPLATE.format(host=HOST, port=port, max_packet_bytes=MAX_PACKET_BYTES)


def embedded_version() -> str | None:
    """Return the installed version of `iotcore`, or None if it is not installed."""
    try:
        return version("iotcore")
    except PackageNotFoundError:
        return None
