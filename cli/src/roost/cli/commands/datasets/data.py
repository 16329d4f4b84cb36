"""`roost data`: private data for this machine's proplets, and its access policies."""

import click
from roost.cli.commands.datasets.data_add import add
from roost.cli.commands.datasets.data_allow import allow
from roost.cli.commands.datasets.data_budget import budget
from roost.cli.commands.datasets.data_collect import collect
from roost.cli.commands.datasets.data_dictionary import dictionary
from roost.cli.commands.datasets.data_fingerprint import fingerprint
from roost.cli.commands.datasets.data_history import history
from roost.cli.commands.datasets.data_import import import_, refuse_data_overwrite, replace_option
from roost.cli.commands.datasets.data_list import list_, show
from roost.cli.commands.datasets.data_local_broker import local_broker
from roost.cli.commands.datasets.data_policy import policy
from roost.cli.commands.datasets.data_remove import remove
from roost.cli.commands.datasets.data_sent import sent
from roost.cli.commands.datasets.data_withdraw import withdraw
from roost.cli.help_sections import SectionedGroup
from roost.cli.options import CommandContext, with_local_options
from roost.client.demo import ALPHA, MOUNT, TEST_SPLIT

DEFAULT_PROPLETS = 5


@click.group(
    name="data",
    cls=SectionedGroup,
    sections={"Access policies": "allow withdraw policy budget sent history"},
)
def group() -> None:
    """Import private data and manage its access policies."""


group.add_command(import_)
group.add_command(add)
group.add_command(dictionary)
group.add_command(list_)
group.add_command(show)
group.add_command(remove)
group.add_command(sent)
group.add_command(history)
group.add_command(budget)
group.add_command(policy)
group.add_command(fingerprint)
group.add_command(local_broker)
group.add_command(collect)
group.add_command(allow)
group.add_command(withdraw)


@group.command("digits")
@click.option(
    "--proplets",
    type=click.IntRange(min=1),
    show_default=f"as many as in the state folder, else {DEFAULT_PROPLETS}",
    help="Number of proplets to partition the digits among.",
)
@click.option(
    "--seed",
    type=click.IntRange(min=0),
    default=0,
    help="Random seed. The same seed gives the same partitions.",
)
@click.option(
    "--alpha",
    type=click.FloatRange(min=0, min_open=True),
    default=ALPHA,
    help="Dirichlet concentration of the partitioning. Smaller is more non-IID.",
)
@replace_option
@with_local_options
def digits(
    call: CommandContext, proplets: int | None, seed: int, alpha: float, *, replace: bool
) -> None:
    """Partition the demo's handwritten digits among proplets.

    One fifth of the samples is held out as a test set.
    """
    from roost.simulation.digits_data import partition_digits  # noqa: PLC0415 - roost-board has no NumPy

    number = proplets or call.state.proplet_count() or DEFAULT_PROPLETS
    names = [f"proplet-{n}" for n in range(1, number + 1)]
    refuse_data_overwrite(
        {name: call.state.mount(name, MOUNT) for name in names}, MOUNT, replace=replace
    )
    rows, tests = partition_digits(call.state, names, seed, alpha=alpha)
    if not call.out.as_json:  # The JSON key stays `most_of`.
        rows = [{**row, "top digits": row["most_of"]} for row in rows]
    call.out.table(("proplet", "samples", "top digits", "folder"), rows, empty="")
    call.out.line(f"{tests} samples held out for testing in {call.state.held_out_dir(TEST_SPLIT)}")
