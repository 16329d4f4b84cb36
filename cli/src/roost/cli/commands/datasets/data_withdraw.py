"""`roost data withdraw`: withdraw the consent to a purpose or a program on one dataset."""

from pathlib import Path

import click
from roost.cli.commands.datasets.data_remove import select_one_proplet
from roost.cli.device.decision_note import note_option
from roost.cli.device.policy_descriptions import summarize_terms
from roost.cli.device_options import dir_option, on_option
from roost.cli.options import CommandContext, with_local_options
from roost.site.device.mount_rules import read_terms


@click.command("withdraw")
@click.argument("subjects", nargs=-1, required=True, metavar="PURPOSE|IMAGE...")
@click.option("--dataset", "mount", required=True, metavar="NAME", help="Name of the dataset.")
@on_option("proplet", help="Proplet that has the dataset, if this machine has several.")
@dir_option
@note_option
@with_local_options
def withdraw(
    call: CommandContext,
    subjects: tuple[str, ...],
    mount: str,
    proplet: str | None,
    folder: Path | None,
) -> None:
    """Withdraw your consent to a purpose or a program.

    PURPOSE is training, statistics, trees or auc. IMAGE is a program as `roost data policy` shows
    it. The device stops the affected tasks, and reports the withdrawal to their requesters. If you
    withdraw a part of the default terms, the rest become the dataset's own terms.
    """
    from roost.cli.device.dataset_terms import describe_withdrawal  # noqa: PLC0415 - slow to import
    from roost.site.device import consent_withdrawal  # noqa: PLC0415 - as above

    device = select_one_proplet(call, proplet, folder)
    done = consent_withdrawal.withdraw(device, mount, subjects)
    terms = read_terms(device, mount)
    result = {"mount": mount, "withdrawn": done.readers, "terms": terms.kind.value}
    call.out.result(result, describe_withdrawal(done))
    call.out.note(summarize_terms(terms))
