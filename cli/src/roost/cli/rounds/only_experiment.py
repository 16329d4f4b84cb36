"""The default experiment of the commands that only read one."""

import click
from roost.cli.options import CommandContext
from roost.client.errors import NoBroker, UsageError
from roost.client.state.queries import experiment_states
from roost.wire.name_lists import abbreviate_names

experiment_argument = click.argument("experiment_id", required=False)


def find_only_experiment(call: CommandContext, alternative: str = "") -> str:
    """Return the id of the site's only experiment.

    Args:
        call: The running command.
        alternative: A phrase for what else the command accepts, which is added to the error.

    Raises:
        UsageError: If the site has no experiment or several, or cannot be reached.
    """
    try:
        with call.connect() as connection:
            ids = sorted(state.experiment_id for state in experiment_states(connection))
    except NoBroker as error:
        raise UsageError(f"specify an experiment{alternative}; cannot list them: {error}") from None
    if len(ids) == 1:
        return ids[0]
    if ids:
        raise UsageError(f"specify one of the experiments {abbreviate_names(ids)}{alternative}")
    raise UsageError(f"no experiments yet; start one with `roost experiment start`{alternative}")
