"""`roost program extend`: let an approved project read another dataset."""

from pathlib import Path

import click
from roost.cli.commands.programs import program_review
from roost.cli.device.decision_note import note_option
from roost.cli.options import CommandContext, with_local_options
from roost.client.ids import require_id
from roost.site.device import project_approvals


@click.command("extend")
@click.argument("project")
@click.option(
    "--dataset",
    "datasets",
    multiple=True,
    required=True,
    metavar="NAME",
    help="Dataset that the project may also read. Can be repeated.",
)
@note_option
@program_review.scope_options
@with_local_options
def extend(
    call: CommandContext,
    project: str,
    datasets: tuple[str, ...],
    proplet: str | None,
    folder: Path | None,
) -> None:
    """Extend a project's approval to another dataset.

    PROJECT is a digest, or a name for the version that you approved last. A request for exactly
    that code with these datasets then runs without a review.
    """
    names = [require_id("dataset", name) for name in datasets]
    devices = program_review.select_devices(call, proplet, folder)
    for version in project_approvals.find_approved(devices, project):
        allowed, name = version.device.extend(version, names), version.device.proplet.name
        call.out.result(
            {"digest": f"sha256:{version.digest}", "proplet": name, "datasets": allowed},
            f"{version} may read {', '.join(allowed)} on {name}",
        )
        for other in version.device.versions():
            if other.digest != version.digest and other.record.code == version.record.code:
                program_review.note_data_policy(call, other)
