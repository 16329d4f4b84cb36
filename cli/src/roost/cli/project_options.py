"""The options of the commands that send a project folder to devices."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
from roost.cli.options import APPROVAL_TIMEOUT, Command, CommandContext, combine_options
from roost.client.projects.packing import Project
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.site.signing.site_signatures import ca_key_path, load_key


def _store_timeout(context: click.Context, _option: click.Parameter, seconds: float) -> float:
    context.meta[APPROVAL_TIMEOUT] = seconds
    return seconds


def approval_timeout_option(*, expose_value: bool = False) -> Callable[[Command], Command]:
    """Return the option that limits a command's wait for device owners."""
    return click.option(
        "--approval-timeout",
        type=click.FloatRange(min=0),
        default=MAX_DEADLINE_S,
        show_default="a week",
        metavar="SECONDS",
        expose_value=expose_value,
        callback=_store_timeout,
        help="Stop waiting for the device owners' approval after this many seconds.",
    )


APPROVAL_SECTION = {"Approval by device owners": "--approval-timeout"}
PROJECT_SECTION = {"Project folders": "--signing-key", **APPROVAL_SECTION}
project_options = combine_options(
    click.option(
        "--signing-key",
        type=click.Path(path_type=Path),
        show_default="the site's key, on the broker's machine",
        help="Sign the project with this private key, for devices that trust it.",
    ),
    approval_timeout_option(expose_value=True),
)


def pop_project(
    call: CommandContext,
    folder: str | None,
    options: dict[str, Any],
    args: tuple[str, ...] = (),
    settings_file: Path | None = None,
) -> Project | None:
    """Remove the project options from `options`, and return the project in `folder`, if any."""
    key, timeout_s = options.pop("signing_key"), options.pop("approval_timeout")
    if folder is None:
        return None
    if key is None and (site_key := ca_key_path(call.state.broker)).exists():
        key = site_key
    return Project(folder, None if key is None else load_key(key), timeout_s, args, settings_file)
