"""Table summaries from a secure sum, for devices that send nothing in the clear (STAT-098)."""

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.tabular.device_queries import sum_output
from roost.client_wasm import TREES_PURPOSE
from roost.client_wasm.images import statistics_images
from roost.client_wasm.stats_vectors import HEADER, decode_texts
from roost.protocol.task.owner_policy import PURPOSE_VARIABLE
from roost.protocol.task.request import Limits, TaskInput
from roost.tables.parsing.categories import normalized_spelling_key

_CELLS: Final = (600, 5_000)
"""The sizes of the table of names to try. The second is the guest's limit."""


def sum_table_summaries(
    wire: BrokerConnection, mount: str, devices: Sequence[str], timeout_s: float
) -> list[Mapping[str, Any]]:
    """Return one summary per device, in no order.

    Raises:
        RoostError: If the sum fails, or its total cannot be decoded.
    """
    for cells in _CELLS:
        query = json.dumps({"v": 1, "data": mount, "op": "summary", "cells": cells})
        task = {
            "image": " ".join(statistics_images()),
            "env": {PURPOSE_VARIABLE: TREES_PURPOSE},
            "inputs": (TaskInput(name="query", text=query),),
            "mounts": (mount,),
            "limits": Limits(auto=True),
        }
        total = sum_output(wire, task, "result", devices, timeout_s, len(devices), "the columns")
        if (summaries := decode_summaries(total)) is not None:
            return summaries
    raise RoostError("the devices' columns and categories are too many for a secure sum")


def decode_summaries(total: str) -> list[Mapping[str, Any]] | None:
    """Return the summaries in a total, or None if it is undecodable."""
    try:
        texts = decode_texts([int(number) for number in total.split()][len(HEADER) :])
        tables = [json.loads(text) for text in sorted(texts.elements())] if texts else []
        find_uncommon_inputs(tables)  # This also validates the summaries' structure.
    except (ValueError, KeyError, TypeError, AttributeError):
        return None
    return tables


def find_uncommon_inputs(tables: Sequence[Mapping[str, Any]]) -> set[str]:
    """Return the inputs that some table lacks, or that its owner does not allow."""
    offered = [{*t.get("empty", ()), *(c["name"] for c in t["inputs"])} for t in tables]
    common = set.intersection(*({*map(normalized_spelling_key, names)} for names in offered))
    names = {column["name"] for table in tables for column in table["inputs"]}
    return {name for name in names if normalized_spelling_key(name) not in common}
