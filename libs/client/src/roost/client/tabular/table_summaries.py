"""The protected summaries from which a request without privacy options builds a model."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from roost.client.mqtt.connection import BrokerConnection
from roost.client.tabular.device_queries import TableQuery, TableQueryReplies, query_devices
from roost.tables.schemas.merge import is_table_summary

_PADDED_CLASSES: Final = (["no", "yes"], ["0", "1"])


def query_summaries(
    wire: BrokerConnection, mount: str, devices: Sequence[str], timeout_s: float
) -> TableQueryReplies:
    """Ask each device for its columns, common categories and rounded statistics (TABLE-015)."""
    replies = query_devices(wire, TableQuery.DESCRIBE, mount, devices, timeout_s)
    # Peer: 0.6.0, whose guest answers as it would answer a private request.
    previous = {
        name: _widen_constants(table)
        for name, table in replies.answers.items()
        if name not in replies.sites and is_table_summary(table)
        if "withheld" not in table["output"]
    }
    padded = [
        n for n, table in previous.items() if table["output"].get("classes") in _PADDED_CLASSES
    ]
    if padded:
        surveys = query_devices(wire, TableQuery.CLASSES, mount, padded, timeout_s).answers
        previous |= {
            name: {**previous[name], "output": survey["output"]}
            for name, survey in surveys.items()
            if is_table_summary(survey)
        }
    replies.answers |= previous
    return replies


# Peer: 0.6.0
def _widen_constants(table: Mapping[str, Any]) -> Mapping[str, Any]:
    """Give each constant column a deviation that covers its rounding, to a quarter of its size.

    With the scale 1, the rounding error of a large constant would swamp the other inputs.
    """

    def widen(column: Mapping[str, Any]) -> Mapping[str, Any]:
        if column.get("spread") != 0 or not column.get("count") or column["kind"] == "yes/no":
            return column
        return {**column, "spread": column["squares"] / 4**2}

    return {**table, "inputs": [*map(widen, table["inputs"])], "output": widen(table["output"])}
