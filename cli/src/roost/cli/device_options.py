"""The options that select devices: `--on` and `--dir`."""

import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Literal

import click
from roost.cli.options import Command
from roost.wire.ids import ID_PATTERN

_NEXT_LABEL = re.compile(rf",\s*(?={ID_PATTERN}=)")


def split_devices(values: Iterable[str]) -> tuple[list[str], tuple[str, ...]]:
    """Split the values of `--on` into names and `K=V` labels, which may be comma-separated.

    A comma stays in a label's value unless another `K=` follows it.
    """
    names = [name.strip() for value in values if "=" not in value for name in value.split(",")]
    return names, tuple(
        label for value in values if "=" in value for label in _NEXT_LABEL.split(value)
    )


def on_option(
    parameter: str, takes: Literal["NAME", "A,B,…", "A,B,…|K=V"] = "NAME", **attributes: Any
) -> Callable[[Any], Any]:
    """Create `--on`, which selects devices.

    The command receives the names in `parameter`, separated by commas, or None if there is no name.
    If the option takes labels, the command receives them in `labels`.
    """

    def split(ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> str | None:
        names, labels = split_devices(values)
        if (labels and "=" not in takes) or (names[1:] and "," not in takes) or "" in names:
            expected = "one device's name" if takes == "NAME" else "device names"
            raise click.BadParameter(f"expected {expected}, got {' '.join(values)!r}")
        if "=" in takes:
            ctx.params["labels"] = labels
        return ",".join(names) or None

    return click.option(
        "--on", parameter, metavar=takes, multiple=True, callback=split, **attributes
    )


def device_dir_option(parameter: str) -> Callable[[Command], Command]:
    """Create `--dir`, a device's folder, which the command receives in `parameter`."""
    return click.option(
        "--dir",
        parameter,
        type=click.Path(path_type=Path),
        help="Folder of a device that enrolled with --dir.",
    )


dir_option = device_dir_option("folder")
