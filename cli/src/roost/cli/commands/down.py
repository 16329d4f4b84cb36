"""`roost down`: stop the Roost of a state folder."""

import click
from roost.cli.options import CommandContext, with_local_options
from roost.supervisor.shutdown import stop_site


@click.command("down")
@with_local_options
def down(call: CommandContext) -> None:
    """Stop `roost up`, and wait until its processes have exited.

    It stops the Roost of this state folder, whether detached or in another terminal, and deletes
    nothing. If none is running, it does nothing and succeeds.
    """
    state = call.state
    pid = stop_site(call.out, state)
    text = f"stopped the Roost in {state.root}" if pid else f"no Roost is running in {state.root}"
    call.out.result({"state": str(state.root), "stopped": pid is not None}, text)
    for lock in sorted(state.root.glob("teams/*/lock")):
        if state.team(name := lock.parent.name).running_pid() is not None:
            stop = f"roost down --team {name}{state.option}"
            call.out.note(f"team {name} is still running, without a broker; `{stop}` stops it")
