"""`roost status`: one screen about a running site."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict
from typing import Final

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.client.state.problems import format_problem
from roost.site.status import SiteStatus, read_status
from roost.wire.name_lists import abbreviate_names

_MAX_NAMES: Final = 5
_MAX_PROBLEMS: Final = 10


@click.command("status")
@with_broker_options
def status(call: CommandContext) -> int:
    """Show the services, devices, running work, served models and open problems.

    Exits with 1 if a problem is open or a service does not respond, and also fails if the broker
    is unreachable. With --json, it lists all problems.
    """
    with call.connect() as connection:
        site = read_status(connection)
    fields = asdict(site)
    fields |= site.problems.model_dump(mode="json", include={"problems", "omitted"})
    call.out.result(fields, "\n".join(f"{name:<12}{text}" for name, text in _rows(site)))
    return 0 if site.is_healthy else 1


def _rows(site: SiteStatus) -> Iterator[tuple[str, str]]:
    yield "services", ", ".join(f"{name} {state}" for name, state in site.services.items())
    yield "devices", _format_counts(site.devices)
    yield "experiments", abbreviate_names(site.experiments, _MAX_NAMES) or "none"
    yield "tasks", _format_counts(site.tasks)
    models = [f"{model.name} v{model.version} (devices: {model.devices})" for model in site.models]
    yield "production", abbreviate_names(models, _MAX_NAMES) or "none"
    problems = site.problems.problems
    total = len(problems) + sum(site.problems.omitted.values())
    yield "problems", f"{total:,}" if total else "none"
    yield from (("", format_problem(problem)) for problem in problems[:_MAX_PROBLEMS])
    if total > _MAX_PROBLEMS:
        yield "", f"and {total - _MAX_PROBLEMS:,} more; see `roost status --json`"


def _format_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items())) or "none"
