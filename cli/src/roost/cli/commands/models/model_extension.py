"""`roost model extend`."""

import click
from roost.cli.model_selection import ModelSelection, model_argument
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import UsageError
from roost.client.state.queries import model_index
from roost.client.tabular.model_extension import publish_extension


@click.command("extend")
@model_argument
@click.option(
    "--class", "classes", multiple=True, metavar="CLASS", help="Class to add. Repeatable."
)
@click.option(
    "--category",
    "categories",
    multiple=True,
    metavar="COLUMN=NAME",
    help="Category to add to an input of boosted trees. Repeatable.",
)
@click.option(
    "--scale",
    "scales",
    multiple=True,
    metavar="INPUT=SIZE",
    help="Typical variation of an input that was constant when the model was created. Repeatable.",
)
@with_broker_options
def extend(
    call: CommandContext,
    model: ModelSelection,
    classes: tuple[str, ...],
    categories: tuple[str, ...],
    scales: tuple[str, ...],
) -> None:
    """Add a class to a table model.

    Publishes VERSION with the new class and the weights that it has learned; boosted trees start
    again. VERSION defaults to the one that a running experiment trains next, or else the latest
    and the one in production. Training that would start from VERSION starts from the new version
    instead. Experiments do this automatically, unless you ask for differential privacy or secure
    aggregation.
    """
    sizes = dict(map(_parse_scale, scales))
    pairs = [*map(_parse_category, categories)]
    with call.connect() as connection:
        name = model.name_to_write(model_index(connection))
        published = publish_extension(
            connection,
            name,
            model.version,
            classes,
            sizes,
            call.timeout_s,
            categories=pairs,
            tell=call.out.note,
        )
    call.out.result(
        published.model_dump(mode="json"),
        f"published {published.topic}, which extends version {published.parent}",
    )


def _parse_category(text: str) -> tuple[str, str]:
    column, separator, category = text.partition("=")
    if not separator:
        raise UsageError(f"--category must be COLUMN=NAME, such as ward=east, got {text!r}")
    return column, category


def _parse_scale(text: str) -> tuple[str, float]:
    column, _, size = text.rpartition("=")
    try:
        return column, float(size)
    except ValueError:
        raise UsageError(f"--scale must be INPUT=SIZE, such as lux=300, got {text!r}") from None
