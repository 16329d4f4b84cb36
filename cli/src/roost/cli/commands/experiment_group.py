"""`roost experiment`: the group and its `list`, which needs none of the code that trains."""

import click
from roost.cli.lazy_group import LazyGroup
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.table_rows import warn_if_truncated
from roost.client.state.device_rows import Row
from roost.client.state.queries import experiment_states
from roost.client.state.time_left import estimate_time_left


@click.group(
    name="experiment",
    cls=LazyGroup,
    lazy={
        **{
            name: ("experiment", name)
            for name in ("start", "watch", "show", "stop", "resume", "export", "compare")
        },
        "results": ("experiment_results", "results"),
        "report": ("experiment_results", "report"),
    },
)
def group() -> None:
    """Run and manage multi-round experiments."""


@group.command("list")
@with_broker_options
def list_(call: CommandContext) -> None:
    """List the experiments that the broker retains."""
    with call.connect() as connection:
        states = experiment_states(connection)
    rows: list[Row] = [
        {"experiment": s.experiment_id, **s.model_dump(mode="json", exclude={"experiment_id"})}
        for s in states
    ]
    for row, state in zip(rows, states, strict=True):
        if state.waiting and not call.out.as_json:
            row["state"] = "waiting"
        if not call.out.as_json and (left := estimate_time_left(state)) is not None:
            row["message"] = ": ".join(filter(None, [str(left), state.message]))
    call.out.table(
        ("experiment", "state", "rounds_completed", "rounds", "model_topic", "message"),
        rows,
        empty="no experiments yet; start one with `roost experiment start`",
    )
    warn_if_truncated(call, rows)
