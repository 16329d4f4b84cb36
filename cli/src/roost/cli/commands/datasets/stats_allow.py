"""`roost stats allow`: a device owner's consent to federated statistics on one table."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import click
from roost.cli.commands.datasets.policy_options import (
    delta_option,
    epsilon_option,
    file_option,
    parse_partners,
    partner_option,
    report_terms,
    requester_option,
    resolve_budget,
    select_rules_file,
    split_names,
)
from roost.cli.device.combined_terms import CombinedTerms
from roost.cli.device.decision_note import note_option
from roost.cli.device.policy_descriptions import (
    STATISTICS_TOPICS,
    describe_budget,
    describe_partners,
    describe_requesters,
    describe_settings,
    describe_sum_rule,
    is_statistics_grant,
    is_trees_grant,
)
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, combine_options, with_local_options
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import ANALYSES, released_stats_guests, stats_guest_digest
from roost.proplet.core.data_grants import DataAccessGrant, privacy_budgets_by_mount
from roost.protocol.round.model_types.tree_terms import TREES_ANALYSIS
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.device import mount_rules
from roost.tables.dictionary.visits import visit_columns
from roost.tables.public_columns import DataDictionary
from roost.wire.ids import ID_PATTERN
from roost.wire.json import dump_compact
from roost.wire.notes import Note, NoteLike

DEFAULT_MIN_SUBSET: Final = 5
PER_DEVICE_MIN_CELL: Final = 5
"""The default smallest cell of results that no other device's rows hide."""
_MAX_THRESHOLD: Final = 1_000_000
_THRESHOLD: Final = click.IntRange(1, _MAX_THRESHOLD)
NO_PARTNERS_WARNING: Final = Note.warning(
    "without --partner, the operator can isolate this device's results by summing "
    "it with devices of their own. Exchange `roost data fingerprint` with the other owners"
)

study_term_options = combine_options(
    click.option(
        "--analyses",
        multiple=True,
        metavar="NAMES",
        show_default="all",
        help=f"Allowed analyses, comma-separated: {', '.join(ANALYSES)}.",
    ),
    click.option(
        "--columns",
        multiple=True,
        metavar="NAMES",
        show_default="all",
        help="Columns that statistics may read, comma-separated. Does not apply to training.",
    ),
    click.option(
        "--min-subset",
        type=_THRESHOLD,
        metavar="PEOPLE",
        show_default=str(DEFAULT_MIN_SUBSET),
        help="Refuse a query that selects, excludes or groups fewer of this device's people.",
    ),
    click.option(
        "--min-cell",
        type=_THRESHOLD,
        metavar="PEOPLE",
        show_default=f"none, or {PER_DEVICE_MIN_CELL} with --per-device",
        help="Refuse a query with a cell or bin that has fewer of this device's people, unless "
        "it is empty. A small device then refuses most histograms and survival curves.",
    ),
    click.option(
        "--sum-of",
        type=click.IntRange(MIN_SUM_DEVICES, MAX_SUM_DEVICES),
        metavar="DEVICES",
        show_default=str(MIN_SUM_DEVICES),
        help="Minimum number of devices in each secure sum.",
    ),
    requester_option,
)
"""The terms that a study can propose."""


@dataclass(frozen=True)
class StatisticsTerms:
    """Changes to an owner's terms, named like their options. None leaves a term as it is."""

    settings: Mapping[str, Any] = field(default_factory=dict)
    sum_of: int | None = None
    requesters: Sequence[str] | None = None
    partners: Sequence[str] = ()
    reset: bool = False


@click.command(
    "allow",
    cls=SectionedCommand,
    sections={
        "Data": "--dataset --on --dir --reset",
        "Disclosure control": "--analyses --columns --min-subset --min-cell --per-device "
        "--requester",
        "Secure aggregation": "--partner --sum-of",
        "Privacy budget": "--epsilon --delta",
    },
)
@click.option("--dataset", "mount", required=True, metavar="NAME", help="Name of the table.")
@on_option("proplet", help="Proplet that has the table.")
@file_option
@study_term_options
@click.option(
    "--per-device/--no-per-device",
    default=None,
    help="Also allow results for this device alone, which partners and sums do not hide.",
)
@partner_option
@epsilon_option
@delta_option
@click.option("--reset", is_flag=True, help="Discard the earlier terms, including the partners.")
@note_option
@with_local_options
def allow(  # noqa: PLR0913 - one for each option
    call: CommandContext,
    *,
    mount: str,
    proplet: str | None,
    file: Path | None,
    analyses: tuple[str, ...],
    columns: tuple[str, ...],
    min_subset: int | None,
    min_cell: int | None,
    per_device: bool | None,
    partners: tuple[str, ...],
    requesters: tuple[str, ...],
    sum_of: int | None,
    epsilon: float | None,
    delta: float | None,
    reset: bool,
) -> None:
    """Allow statistics on this device's table, on the owner's terms.

    Results leave the device only in secure sums, and programs that are not allowed separately lose
    access to the table. Run it again to change a term or to allow an upgraded statistics guest: the
    other terms are kept.
    """
    require_id("dataset", mount)
    rules_file = select_rules_file(call, proplet, file)
    before = mount_rules.read_rules(rules_file)
    given = {
        "analyses": _parse_analyses(analyses),
        "columns": split_names("--columns", columns),
        "min_subset": min_subset,
        "min_cell": min_cell,
        "per_device": per_device,
    }
    users = split_names("--requester", requesters)
    grant = plan_grant(
        call, rules_file, mount, StatisticsTerms(given, sum_of, users, partners, reset)
    )
    limit = resolve_budget(grant.budget, epsilon, delta)
    grant = replace(grant, budget=limit)
    is_new = write_grant(rules_file, grant)
    notes: list[NoteLike] = [] if limit or grant.partners else [NO_PARTNERS_WARNING]
    notes += describe_renewal(find_outdated_entries(before, mount))
    if not any(grant.mount == mount for grant in before):
        notes.append(
            f"no other program may read {mount!r} now; `roost data allow` adds training with "
            "--training, --sum-of or --epsilon"
        )
    result = {
        "mount": mount, "images": _guest_images(), "sum_of": grant.sum_of,
        "partners": list(grant.partners), "requesters": grant.requesters,
        "settings": grant.settings, "budget": limit and asdict(limit), "new": is_new,
    }  # fmt: skip
    lines = [f"statistics on {mount!r} are allowed ({rules_file}):", *describe_terms(grant)]
    entries = [g for g in mount_rules.read_rules(rules_file) if g.mount == mount]
    combined = CombinedTerms.of([g for g in entries if g.admits(stats_guest_digest())])
    if additions := combined.describe_additions(CombinedTerms.of([grant])):
        lines.append(f"but other entries, such as the one for trees, are stricter: {additions}")
    report_terms(call, proplet, rules_file, result, "\n  ".join(lines), notes)


def proposed_terms(study: DataDictionary) -> StatisticsTerms:
    """Return the terms that a dictionary proposes. It cannot name partners (DICT-021).

    Raises:
        UsageError: If a term is unknown or invalid.
    """
    patterns = {
        "analyses": "|".join(ANALYSES),
        "columns": "|".join(
            map(re.escape, [*(c.name for c in study.columns), *visit_columns(study)])
        ),
        "requesters": ID_PATTERN,
    }
    ranges = dict.fromkeys(("min_subset", "min_cell"), range(1, _MAX_THRESHOLD + 1))
    ranges["sum_of"] = range(MIN_SUM_DEVICES, MAX_SUM_DEVICES + 1)
    for key, value in study.policy.items():
        if key in patterns:
            is_valid = isinstance(value, list) and all(
                isinstance(name, str) and name.isprintable() and re.fullmatch(patterns[key], name)
                for name in value
            )
        elif key in ranges:
            is_valid = type(value) is int and value in ranges[key]
        else:
            allowed = ", ".join([*patterns, *ranges])
            raise UsageError(f"a dictionary cannot propose {key!r:.80}, only {allowed}")
        if not is_valid:
            raise UsageError(
                f"the proposed policy has invalid {key}: {value!r:.200}; see `roost data "
                "dictionary publish --help`"
            )
    settings = dict(study.policy)
    return StatisticsTerms(settings, settings.pop("sum_of", None), settings.pop("requesters", None))


def _guest_images() -> list[str]:
    # Stored: 0.5.0
    # All devices of a sum run one guest, and other owners may only have allowed an earlier one.
    return [f"sha256:{digest}" for digest in (stats_guest_digest(), *released_stats_guests())]


def plan_grant(
    call: CommandContext, rules_file: Path, mount: str, terms: StatisticsTerms
) -> DataAccessGrant:
    """Return a mount's statistics entry with changed terms, without writing it.

    Raises:
        UsageError: If a partner is invalid, or the mount has several such entries.
    """
    grants = mount_rules.read_rules(rules_file)
    earlier = [g for g in grants if g.mount == mount and is_statistics_grant(g) and not terms.reset]
    if len(earlier) > 1:
        raise UsageError(
            f"{rules_file} has {len(earlier)} statistics entries for {mount!r}; edit the file by "
            "hand, or replace them all with --reset in `roost stats allow`"
        )
    previous = earlier[0] if earlier else DataAccessGrant(mount, frozenset(), ())
    settings = _merge_settings(previous.settings, terms.settings)
    named = (*previous.partners, *parse_partners(call, rules_file, terms.partners))
    users = terms.requesters
    return DataAccessGrant(
        mount,
        frozenset(image.removeprefix("sha256:") for image in _guest_images()),
        (STATISTICS_TOPICS,),
        sum_of=terms.sum_of or previous.sum_of or MIN_SUM_DEVICES,
        budget=privacy_budgets_by_mount(grants).get(mount),
        partners=tuple(sorted({partner_name(partner): partner for partner in named}.values())),
        settings_json=dump_compact(dict(sorted(settings.items()))),
        requesters=previous.requesters if users is None else tuple(sorted(set(users))),
    )


def write_grant(rules_file: Path, grant: DataAccessGrant) -> bool:
    """Replace a mount's statistics entries durably, and return whether the entry is new.

    An earlier guest's other entries are renewed too. Otherwise the device would choose the
    current guest, which could then fit no trees, and which those entries' terms would not bind.
    """
    outdated = find_outdated_entries(mount_rules.read_rules(rules_file), grant.mount)
    added = mount_rules.add_grant(
        rules_file, grant.mount, _guest_images(), list(grant.topics), reports=False,
        sum_of=grant.sum_of, budget=grant.budget, partners=grant.partners, settings=grant.settings,
        requesters=grant.requesters, renews=outdated.__contains__,
        replaces=lambda other: other.mount == grant.mount and is_statistics_grant(other),
    )  # fmt: skip
    return added is not None


# Stored: 0.5.0
def find_outdated_entries(grants: Sequence[DataAccessGrant], mount: str) -> list[DataAccessGrant]:
    """Return a mount's entries for trees and its handwritten ones that only earlier guests have."""
    current, released = stats_guest_digest(), released_stats_guests().keys()
    others = [grant for grant in grants if grant.mount == mount and not is_statistics_grant(grant)]
    renewed = {is_trees_grant(grant) for grant in others if current in grant.images}
    return [
        grant
        for grant in others
        if grant.images & released
        and not grant.admits(current)
        and is_trees_grant(grant) not in renewed
    ]


def describe_renewal(outdated: Sequence[DataAccessGrant]) -> list[str]:
    """Return notes on the outdated entries that `write_grant` renews."""
    kinds = {"terms for trees" if is_trees_grant(g) else "handwritten terms" for g in outdated}
    return [f"the {kind} now also cover this release's statistics guest" for kind in sorted(kinds)]


def describe_terms(grant: DataAccessGrant) -> list[str]:
    """Describe a statistics entry in plain words, one term per line."""
    return [
        describe_settings(grant),
        f"its output {describe_sum_rule(grant.sum_of or MIN_SUM_DEVICES)}",
        *([describe_partners(grant.partners)] if grant.partners else []),
        *([f"it reads the table {describe_budget(grant.budget)}"] if grant.budget else []),
        describe_requesters(grant.requesters),
    ]


def _merge_settings(earlier: dict[str, Any] | None, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the earlier settings, or else the defaults, updated with the given options."""
    settings = {"min_subset": DEFAULT_MIN_SUBSET} if earlier is None else earlier
    settings |= {name: value for name, value in given.items() if value is not None}
    if given.get("per_device"):
        settings.setdefault("min_cell", PER_DEVICE_MIN_CELL)
    return settings


def _parse_analyses(values: Sequence[str]) -> list[str] | None:
    """Return the analyses that `--analyses` names; None if it is absent.

    Raises:
        UsageError: If one is unknown.
    """
    names = split_names("--analyses", values)
    for name in names or ():
        if name == TREES_ANALYSIS:
            raise UsageError("trees have their own terms; run `roost data allow --trees`")
        if name not in ANALYSES:
            raise UsageError(f"unknown analysis {name!r:.80}; choose from {', '.join(ANALYSES)}")
    return names
