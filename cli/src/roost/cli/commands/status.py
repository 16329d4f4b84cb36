"""`roost status`: one screen about a running site, or about this device."""

import os
import shutil
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from math import ceil
from pathlib import Path
from typing import Final

import click
from roost.cli.device_options import device_dir_option
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import NoBroker, UsageError
from roost.client.state.problems import format_problem
from roost.site.device.device_login import find_device_login
from roost.site.device.local_proplets import (
    LocalProplet,
    find_local_proplets,
    require_enrolled_device,
)
from roost.site.lockout import find_lockout
from roost.site.status import SiteStatus, read_status
from roost.wire.name_lists import abbreviate_names
from roost.wire.problems import Problem

_MAX_NAMES: Final = 3
_LABEL_WIDTH: Final = 12
_MAIL_SIZE: Final = 30, 10_000
"""The rows and columns without a terminal, as for a cron job, where lines do not wrap."""


@click.command("status")
@click.option("--on", "proplet", metavar="NAME", help="Show this local proplet instead.")
@device_dir_option("directory")
@with_broker_options
def status(call: CommandContext, proplet: str | None, directory: Path | None) -> int:
    """Show the services, devices, running work, served models and open problems.

    Exits with 1 if a problem is open, a service does not respond, enrolled devices are locked out
    or a restore has turned off alerts or backups, and with 3 if the broker is unreachable. With
    --json, it lists all problems.

    On an enrolled device, it shows what waits for your decision, what runs on your data, the
    remaining privacy budgets and the device's problems. That needs no server. It exits with 1 if a
    problem is open or the proplet is not running.
    """
    if (device := _select_device(call, proplet, directory)) is not None:
        return _show_device(call, device)
    state = None if call.broker or os.environ.get("ROOST_BROKER") else call.state
    try:
        with call.connect() as connection:
            site = read_status(connection, state)
    except NoBroker as error:
        if state is not None and (lockout := find_lockout(state)):
            error.args = (f"{error}\n{lockout}",)
        raise
    fields = asdict(site)
    fields |= site.problems.model_dump(mode="json", include={"problems", "omitted"})
    screen = shutil.get_terminal_size()
    size = (screen.lines - 2, screen.columns) if sys.stdout.isatty() else _MAIL_SIZE
    call.out.result(fields, format_status(site, *size))
    return 0 if site.is_healthy else 1


def _select_device(
    call: CommandContext, name: str | None, directory: Path | None
) -> LocalProplet | None:
    """Return the device whose status to show, or None for the site's."""
    if name is None and directory is not None:
        return require_enrolled_device(directory.absolute())
    if name is None:
        return find_device_login(call.state, call.broker)
    proplets = find_local_proplets(call.state, directory)
    if (found := next((item for item in proplets if item.name == name), None)) is None:
        names = abbreviate_names([item.name for item in proplets], _MAX_NAMES) or "none"
        raise UsageError(
            f"{name} is not on this machine, which has {names}. For another machine's device, run "
            f"`roost status` there, or `roost device show {name}` here"
        )
    return found


def _show_device(call: CommandContext, device: LocalProplet) -> int:
    from roost.cli.device import status_screen  # noqa: PLC0415 - not for a site
    from roost.site.device.device_status import folder_option, read_device_status  # noqa: PLC0415

    found = read_device_status(device)
    rows = status_screen.list_rows(found, folder_option(device))
    call.out.result(status_screen.to_fields(found), _format_rows(rows))
    return 0 if found.is_healthy else 1


def format_status(site: SiteStatus, height: int = 22, width: int = 80) -> str:
    """Format a status for a screen, with the problems that fit, and at least one."""
    problems = _interleave_codes(site.problems.problems)
    total = len(problems) + len(site.local_problems) + sum(site.problems.omitted.values())
    rows = [*_summary_rows(site), ("problems", f"{total:,}" if total else "none")]
    last = [("warning", str(warning)) for warning in (site.restored, site.lockout) if warning]
    free, shown = height - 1 - sum(_height(text, width) for _, text in (*rows, *last)), 0
    for text in (*map(format_problem, problems), *map(str, site.local_problems)):
        free -= _height(text, width)
        if free < 0 and shown:
            break
        rows.append(("", text))
        shown += 1
    if total > shown:
        rows.append(("", f"and {total - shown:,} more; see `roost status --json`"))
    return _format_rows((*rows, *last))


def _format_rows(rows: Iterable[tuple[str, str]]) -> str:
    return "\n".join(f"{name:<{_LABEL_WIDTH}}{text}" for name, text in rows)


def _summary_rows(site: SiteStatus) -> Iterator[tuple[str, str]]:
    yield "services", ", ".join(f"{name} {state}" for name, state in site.services.items())
    yield "devices", _format_counts(site.devices)
    yield "experiments", abbreviate_names(site.experiments, _MAX_NAMES) or "none"
    yield "tasks", _format_counts(site.tasks)
    models = [f"{model.name} v{model.version} (devices: {model.devices})" for model in site.models]
    yield "production", abbreviate_names(models, _MAX_NAMES) or "none"


def _interleave_codes(problems: Sequence[Problem]) -> list[Problem]:
    """Order problems so that many of one code, such as offline devices, do not hide the others."""
    counts, ranked = Counter[str](), []
    for problem in problems:
        counts[problem.code] += 1
        ranked.append((counts[problem.code], problem))
    return [problem for _, problem in sorted(ranked, key=lambda pair: pair[0])]


def _height(text: str, width: int) -> int:
    """Return the number of terminal rows that a text takes after its label."""
    lines = (" " * _LABEL_WIDTH + text).splitlines()
    return sum(ceil(len(line) / width) or 1 for line in lines)


def _format_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items())) or "none"
