"""`roost doctor`: diagnose problems with this machine and its Roost."""

import sys

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.client.formatting.colours import colourize, supports_colour
from roost.doctor import success_messages
from roost.doctor.diagnosis import diagnose
from roost.doctor.finding import PROBLEM, WARNING, Finding

_COLOURS = {success_messages.OK: "32", WARNING: "33", PROBLEM: "31"}


@click.command("doctor")
@with_broker_options
def doctor(call: CommandContext) -> int:
    """Diagnose problems with this machine and the running Roost.

    Exits with 1 if it finds a problem.
    """
    levels = set()
    for finding in diagnose(call):
        call.out.result(finding.__dict__, _format_finding(finding))
        levels.add(finding.level)
    return 1 if PROBLEM in levels else 0


def _format_finding(finding: Finding) -> str:
    level = f"{finding.level:<8}"
    if supports_colour(sys.stdout):
        level = colourize(level, _COLOURS[finding.level])
    return f"{level} {finding.what}: {finding.found}"
