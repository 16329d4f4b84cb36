"""`roost model configure`, and the options that set a classifier's positive class and threshold."""

from collections.abc import Callable
from typing import Any, Final, TypeVar

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.client.decision_rules import store_decision_rule
from roost.protocol.round.messages import DEFAULT_MODEL_NAME

_Command = TypeVar("_Command", bound=Callable[..., Any])

SECTION: Final = {"Table classifiers": "--threshold --positive"}


def options(command: _Command) -> _Command:
    """Add `--threshold` and `--positive`."""
    command = click.option(
        "--positive",
        metavar="CLASS",
        show_default="the model's",
        help="Class whose probability is reported, and compared with the threshold.",
    )(command)
    return click.option(
        "--threshold",
        type=click.FloatRange(0, 1, min_open=True, max_open=True),
        metavar="P",
        show_default="the model's",
        help="Probability from which the positive class is predicted.",
    )(command)


@click.command("configure")
@click.argument("version", default="latest")
@click.option("--name", default=DEFAULT_MODEL_NAME, help="Name of the model.")
@options
@with_broker_options
def configure(
    call: CommandContext, version: str, name: str, threshold: float | None, positive: str | None
) -> None:
    """Store a classifier's decision threshold or positive class.

    Publishes VERSION of a table model again, as the latest version. VERSION is a number, a topic,
    `latest`, `best` or `production`. Predictions, served answers, exports and `roost stats roc`
    obey the stored values, and versions that are trained from the new one inherit them.
    """
    with call.connect() as connection:
        published = store_decision_rule(
            connection,
            name,
            version,
            positive=positive,
            threshold=threshold,
            note=call.out.note,
            timeout_s=call.timeout_s,
        )
    call.out.result(
        published.model_dump(mode="json"),
        f"published {published.topic}, with the weights of version {published.parent}",
    )
