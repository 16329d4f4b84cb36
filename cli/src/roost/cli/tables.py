"""Models for the tables of devices, as commands make them."""

from typing import Any

from roost.cli.errors import UsageProblem
from roost.cli.options import Call
from roost.client import table_models
from roost.client.architectures import MAX_WIDTH
from roost.client.connection import Wire
from roost.client.table_models import HIDDEN, Survey

DEFAULT_HIDDEN = ",".join(map(str, HIDDEN))


def parse_hidden(text: str) -> list[int]:
    """Return the sizes of hidden layers; none for 0.

    Raises:
        UsageProblem: the text is no list of sizes.
    """
    try:
        sizes = [int(size) for size in text.split(",")]
    except ValueError:
        sizes = [-1]
    if sizes == [0]:
        return []
    if not all(0 < size <= MAX_WIDTH for size in sizes):
        raise UsageProblem(f"--hidden {text!r} is not a list of sizes such as 16,8, nor 0")
    return sizes


def for_tables(call: Call, wire: Wire, mount: str, given: dict[str, Any]) -> dict[str, Any]:
    """Complete an experiment's order for the tables of a name; notes say who is left out."""
    return table_models.for_tables(Survey(wire, call.timeout_s, call.out.note), mount, given)
