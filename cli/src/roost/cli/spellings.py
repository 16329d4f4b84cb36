"""The options that select devices: `--on` and `--dir`."""

import re
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Literal

import click
from roost.cli.options import Command, combine_options
from roost.wire.ids import ID_PATTERN

_NEXT_LABEL = re.compile(rf",\s*(?={ID_PATTERN}=)")


def flag_of(parameter: str) -> str:
    """Return the documented flag of one of the running command's parameters."""
    params = click.get_current_context().command.params
    return next(param.opts[0] for param in params if param.name == parameter)


def split_devices(values: Iterable[str]) -> tuple[list[str], tuple[str, ...]]:
    """Split the values of `--on` into names and `K=V` labels, which may be comma-separated.

    A comma stays in a label's value unless another `K=` follows it.
    """
    names = [name.strip() for value in values if "=" not in value for name in value.split(",")]
    return names, tuple(
        label for value in values if "=" in value for label in _NEXT_LABEL.split(value)
    )


def on_option(
    released_flag: str, takes: Literal["NAME", "A,B,…", "A,B,…|K=V"] = "NAME", **attributes: Any
) -> Callable[[Any], Any]:
    """Create `--on`, which selects devices, and the hidden option that it replaces.

    The command receives the names, separated by commas, in the parameter of `released_flag`, and
    any labels in `labels`.
    """

    def check(ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> None:
        names, labels = split_devices(values)
        if (labels and "=" not in takes) or (names[1:] and "," not in takes) or "" in names:
            expected = "one device's name" if takes == "NAME" else "device names"
            raise click.BadParameter(f"expected {expected}, got {' '.join(values)!r}")
        ctx.meta[__name__] = {released_flag: ",".join(names), "--label": labels}

    def merge(ctx: click.Context, param: click.Parameter, value: Any) -> Any:
        selected = ctx.meta.get(__name__, {}).get(param.opts[0])
        if selected and value:
            raise click.UsageError(f"{param.opts[0]} is the former name of --on; use only --on")
        return selected or value

    attributes |= {"multiple": True, "is_eager": True, "expose_value": False, "callback": check}
    # Compatibility: 0.2.0
    hidden = partial(click.option, hidden=True, callback=merge, help="Same as --on.")
    labels = [hidden("--label", "labels", multiple=True)] if "=" in takes else []
    on = click.option("--on", metavar=takes, **attributes)
    return combine_options(on, hidden(released_flag), *labels)


def device_dir_option(parameter: str) -> Callable[[Command], Command]:
    """Create `--dir`, a device's folder, which the command receives in `parameter`."""
    return click.option(
        "--dir",
        parameter,
        type=click.Path(path_type=Path),
        help="Folder of a device that enrolled with --dir.",
    )


dir_option = device_dir_option("folder")
