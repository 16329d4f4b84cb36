"""The table of strategies, from the coordinator's docstrings and fields.

The coordinator is imported by name, as for the diagrams.
"""

import inspect
from importlib import import_module
from typing import Any

from specs.generate.field_types import bounds
from specs.generate.tables import EMPTY, markdown


def strategy_table() -> str:
    """Return one row for each strategy: its purpose, settings and caveats."""
    loader = import_module("roost.coordinator.core.aggregation.strategy_loader")
    header = ("Strategy", "Description", "Settings", "Caveats")
    return markdown(
        header, (_row(name, loader.strategy_class(name)) for name in loader.strategy_names())
    )


def _row(name: str, strategy: Any) -> tuple[str, str, str, str]:
    summary, _, caveats = (inspect.getdoc(strategy) or "").partition("\n\n")
    fields = strategy.model_json_schema().get("properties", {}).items()
    settings = "<br>".join(_setting(*field) for field in fields)
    return f"`{name}`", summary, settings or EMPTY, caveats or EMPTY


def _setting(name: str, field: Any) -> str:
    default = field.get("default")
    limits = bounds(field if "type" in field else field["anyOf"][0])
    shown = "" if default is None else f" = {default:g}"
    return f"`{name}`{shown}{limits}: {field['description']}"
