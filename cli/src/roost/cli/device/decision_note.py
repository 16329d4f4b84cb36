"""The option `--note` of the commands that make an owner's decision."""

import click
from roost.site.device.decision_history import noting


def _attach_note(ctx: click.Context, _param: click.Parameter, note: str | None) -> None:
    ctx.with_resource(noting(note))


note_option = click.option(
    "--note",
    metavar="TEXT",
    expose_value=False,
    callback=_attach_note,
    help="Reason to store with this decision, for `roost data history`.",
)
