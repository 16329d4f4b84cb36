"""`roost data policy`: show the access policies of this machine's proplets."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path

import click
from roost.cli.commands.datasets.policy_options import file_option, select_rules_file
from roost.cli.device.policy_descriptions import (
    describe_budget,
    describe_column_gap,
    describe_partners,
    describe_requesters,
    describe_settings,
    describe_sum_policy,
    format_image,
)
from roost.cli.device_options import on_option
from roost.cli.options import CommandContext, with_local_options
from roost.cli.output import DATASET_HEADINGS
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.core.data_grants import DataAccessGrant, privacy_budgets_by_mount
from roost.site.device import local_proplets, mount_rules


@click.command("policy")
@on_option("proplet", show_default="all proplets", help="Show the rules of this proplet.")
@file_option
@with_local_options
def policy(call: CommandContext, proplet: str | None, file: Path | None) -> None:
    """Show who may read each dataset, and on what terms."""
    if proplet is None and file is None:
        rules_files = [
            (local_proplet.name, local_proplet.rules)
            for local_proplet in local_proplets.find_local_proplets(call.state)
        ]
    else:
        rules_file = select_rules_file(call, proplet, file)
        rules_files = [(proplet or str(rules_file), rules_file)]
    rows = [row for name, rules_file in rules_files for row in _rows(name, rules_file)]
    columns: tuple[str, ...] = ("proplet", "mount", "images", "topics", "reports")
    if any("sum_of" in row for row in rows):
        columns = (*columns, "sum_of")
    call.out.table(
        columns, rows, headings=DATASET_HEADINGS, empty="no local proplet has data or data rules"
    )
    for name, rules_file in rules_files:
        grants = mount_rules.read_rules(rules_file)
        for mount, limit in sorted(privacy_budgets_by_mount(grants).items()):
            call.out.note(
                f"{mount!r} of {name} is read {describe_budget(limit)}: `roost data budget`"
            )
        for mount in sorted({grant.mount for grant in grants if grant.sum_of}):
            for line in describe_sum_policy(grants, mount, name):
                call.out.note(line)
        _warn_of_column_gaps(call, grants)
        for grant in grants:
            if grant.settings is not None:
                call.out.note(f"{grant.mount!r} of {name}: {describe_settings(grant)}")
            rules = [describe_partners(grant.partners)] if grant.partners else []
            rules += [] if grant.requesters is None else [describe_requesters(grant.requesters)]
            programs = ", ".join(map(format_image, sorted(grant.images)))
            for rule in rules:
                call.out.note(f"{grant.mount!r} of {name}, read by {programs}: {rule}")


def _rows(proplet: str, rules_file: Path) -> Iterator[dict[str, object]]:
    grants = mount_rules.read_rules(rules_file)
    for mount in sorted({*find_mounts(rules_file.parent), *(grant.mount for grant in grants)}):
        mount_grants = [grant for grant in grants if grant.mount == mount]
        if not mount_grants:
            yield {"proplet": proplet, "mount": mount, "images": "any", "topics": "any",
                   "reports": True, "guarded": False}  # fmt: skip
        for grant in mount_grants:
            yield _row(proplet, grant)


def _row(proplet: str, grant: DataAccessGrant) -> dict[str, object]:
    images = [format_image(image) for image in sorted(grant.images)]
    topics = ", ".join(grant.topics) or "none"
    return {
        "proplet": proplet,
        "mount": grant.mount,
        "images": ", ".join(images) or "none",
        "topics": topics if grant.sum_of is None else f"totals alone: {topics}",
        "reports": grant.reports,
        "guarded": True,
        **({} if grant.sum_of is None else {"sum_of": grant.sum_of, "numbers": grant.numbers}),
        **({"partners": list(grant.partners)} if grant.partners else {}),
        **({} if grant.requesters is None else {"requesters": list(grant.requesters)}),
        **({} if grant.settings is None else {"settings": grant.settings}),
        **({} if grant.budget is None else {"budget": asdict(grant.budget)}),
    }


def _warn_of_column_gaps(call: CommandContext, grants: Sequence[DataAccessGrant]) -> None:
    for mount in sorted({grant.mount for grant in grants}):
        if gap := describe_column_gap(grants, mount):
            call.out.note(gap)
