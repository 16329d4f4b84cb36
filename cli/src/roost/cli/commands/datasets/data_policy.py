"""`roost data policy`: show the access policies of this machine's proplets."""

from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import click
from roost.cli.commands.datasets.policy_options import file_option, find_proplet, select_rules_file
from roost.cli.device.policy_descriptions import (
    describe_budget,
    describe_column_gap,
    describe_partners,
    describe_requesters,
    describe_settings,
    describe_sum_policy,
    list_readers,
    list_shown_grants,
    summarize_terms,
)
from roost.cli.device_options import on_option
from roost.cli.options import CommandContext, with_local_options
from roost.cli.output import DATASET_HEADINGS
from roost.proplet.adapters.data.kept_services import read_kept_services
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.core.data_grants import ANY, DataAccessGrant, privacy_budgets_by_mount
from roost.proplet.core.data_guard import reader_name
from roost.proplet.core.effective_terms import DatasetTerms, TermsKind
from roost.site.device import local_proplets, mount_rules
from roost.site.device.local_proplets import LocalProplet
from roost.wire.notes import NoteLike


@click.command("policy")
@on_option("proplet", show_default="all proplets", help="Show the rules of this proplet.")
@file_option
@with_local_options
def policy(call: CommandContext, proplet: str | None, file: Path | None) -> None:
    """Show who may read each dataset, and on what terms."""
    if proplet is None and file is None:
        devices = [(local.name, local) for local in local_proplets.find_local_proplets(call.state)]
    else:
        rules_file = select_rules_file(call, proplet, file)
        devices = [(proplet or str(rules_file), find_proplet(call, proplet, rules_file))]
    datasets = [(name, terms) for name, device in devices for terms in _read_all_terms(device)]
    rows = [row for name, terms in datasets for row in _rows(name, terms)]
    columns: tuple[str, ...] = ("proplet", "mount", "terms", "readers", "topics", "reports")
    if any("sum_of" in row for row in rows):
        columns = (*columns, "sum_of")
    call.out.table(
        columns, rows, headings=DATASET_HEADINGS, empty="no local proplet has data or data rules"
    )
    for name, terms in datasets:
        for line in _describe(name, terms):
            call.out.note(line)
    for name, device in devices:
        for kept in read_kept_services(device.state):  # Stored: 0.6.0
            if mount_rules.read_terms(device, kept.dataset).kind is TermsKind.DEFAULT:
                call.out.note(
                    f"{kept.dataset!r} of {name} is also read by the service {kept.service} "
                    f"(sha256:{kept.image}), which ran before the dataset had terms"
                )


def _read_all_terms(proplet: LocalProplet) -> list[DatasetTerms]:
    listed = (entry.mount for entry in mount_rules.read_rules(proplet.rules))
    names = sorted({*find_mounts(proplet.data), *listed})
    return [mount_rules.read_terms(proplet, name) for name in names]


def _describe(proplet: str, terms: DatasetTerms) -> Iterator[NoteLike]:
    """Describe the conditions that the table does not show, and the gaps in a dataset's terms."""
    grants, mount = list_shown_grants(terms), terms.dataset
    if terms.kind is not TermsKind.OWN:
        yield f"{proplet}: {summarize_terms(terms)}"
    elif any(grant.sum_of for grant in grants if grant.images):
        yield from describe_sum_policy(grants, mount, proplet)
    if limit := privacy_budgets_by_mount(grants).get(mount):
        yield f"{mount!r} of {proplet} is read {describe_budget(limit)}: `roost data budget`"
    if gap := describe_column_gap(grants, mount):
        yield gap
    for grant in grants:
        if grant.settings is not None:
            yield f"{mount!r} of {proplet}: {describe_settings(grant)}"
        rules = [describe_partners(grant.partners)] if grant.partners else []
        rules += [] if grant.requesters is None else [describe_requesters(grant.requesters)]
        for rule in rules:
            yield f"{mount!r} of {proplet}, read by {', '.join(list_readers(grant))}: {rule}"


def _rows(proplet: str, terms: DatasetTerms) -> Iterator[dict[str, object]]:
    grants, kind = terms.grants, terms.kind
    for grant in [grant for grant in grants if grant.images] or grants:
        row = {**_row(proplet, grant), "terms": kind.value}
        yield {**row, "topics": "any", "guarded": False} if kind is TermsKind.TRUSTED else row


def _row(proplet: str, grant: DataAccessGrant) -> dict[str, object]:
    images = map(reader_name, sorted(grant.images))
    topics = ", ".join(grant.topics) or "none"
    return {
        "proplet": proplet,
        "mount": grant.mount,
        "images": ", ".join("any" if name == ANY else name for name in images) or "none",
        "readers": ", ".join(list_readers(grant)) or "none",
        "topics": topics if grant.sum_of is None else f"totals alone: {topics}",
        "reports": grant.reports,
        "guarded": True,
        **({} if grant.sum_of is None else {"sum_of": grant.sum_of, "numbers": grant.numbers}),
        **({"partners": list(grant.partners)} if grant.partners else {}),
        **({} if grant.requesters is None else {"requesters": list(grant.requesters)}),
        **({} if grant.settings is None else {"settings": grant.settings}),
        **({} if grant.budget is None else {"budget": asdict(grant.budget)}),
    }
