"""`roost stats allow`: a device owner's consent to federated statistics on one table."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import click
from roost.chassis.installed_purposes import load_purposes
from roost.cli.commands.datasets.policy_options import (
    delta_option,
    epsilon_option,
    file_option,
    parse_partners,
    partner_option,
    read_terms,
    report_terms,
    requester_option,
    resolve_budget,
    select_rules_file,
    split_names,
)
from roost.cli.device.combined_terms import CombinedTerms
from roost.cli.device.decision_note import note_option
from roost.cli.device.policy_descriptions import (
    describe_budget,
    describe_partners,
    describe_requesters,
    describe_settings,
    describe_sum_rule,
)
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, combine_options, with_local_options
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import ANALYSES, STATISTICS, TREES_PURPOSE
from roost.proplet.core.data_grants import DataAccessGrant, privacy_budgets_by_mount
from roost.proplet.core.effective_terms import has_own_terms
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.device import mount_rules
from roost.site.device.term_entries import (
    PER_DEVICE_MIN_CELL,
    STATISTICS_TOPICS,
    Entries,
    drop_defaults,
    is_statistics_grant,
    raise_levels,
    remove_readers,
)
from roost.tables.dictionary.visits import visit_columns
from roost.tables.public_columns import DataDictionary
from roost.wire.ids import ID_PATTERN
from roost.wire.json import dump_compact
from roost.wire.notes import Note, NoteLike

_DEFAULTS: Final = load_purposes()[STATISTICS].settings or {}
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
        show_default=str(_DEFAULTS["min_subset"]),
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
        "Disclosure control": "--analyses --columns --min-subset --min-count --min-cell "
        "--per-device --requester",
        "Secure aggregation": "--partner --sum-of",
        "Privacy budget": "--epsilon --delta",
    },
)
@click.option("--dataset", "mount", required=True, metavar="NAME", help="Name of the table.")
@on_option("proplet", help="Proplet that has the table.")
@file_option
@study_term_options
@click.option(
    "--min-count",
    type=_THRESHOLD,
    metavar="PEOPLE",
    show_default=str(_DEFAULTS["min_count"]),
    help="Refuse a query that shows totals of all devices about fewer people.",
)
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
    min_count: int | None,
    per_device: bool | None,
    partners: tuple[str, ...],
    requesters: tuple[str, ...],
    sum_of: int | None,
    epsilon: float | None,
    delta: float | None,
    reset: bool,
) -> None:
    """Allow statistics on this device's table, on the owner's terms.

    Results leave the device only in secure sums. A table's first own terms replace all its default
    terms. Run the command again to change a term: the other terms are kept.
    """
    require_id("dataset", mount)
    rules_file = select_rules_file(call, proplet, file)
    before = read_terms(call, proplet, rules_file, mount)
    given = {
        "analyses": _parse_analyses(analyses),
        "columns": split_names("--columns", columns),
        "min_subset": min_subset,
        "min_cell": min_cell,
        "min_count": min_count,
        "per_device": per_device,
    }
    users = split_names("--requester", requesters)
    grant = plan_grant(
        call, rules_file, mount, StatisticsTerms(given, sum_of, users, partners, reset)
    )
    limit = resolve_budget(grant.budget, epsilon, delta)
    grant = replace(grant, budget=limit)
    is_new = write_grant(rules_file, grant, reset=reset)
    notes: list[NoteLike] = [] if limit or grant.partners else [NO_PARTNERS_WARNING]
    result = {
        "mount": mount, "images": [load_purposes()[STATISTICS].image], "sum_of": grant.sum_of,
        "partners": list(grant.partners), "requesters": grant.requesters,
        "settings": grant.settings, "budget": limit and asdict(limit), "new": is_new,
    }  # fmt: skip
    lines = [f"statistics on {mount!r} are allowed ({rules_file}):", *describe_terms(grant)]
    grants = read_terms(call, proplet, rules_file, mount).grants
    combined = CombinedTerms.of([g for g in grants if g.admits(load_purposes()[STATISTICS].guest)])
    if additions := combined.describe_additions(CombinedTerms.of([grant])):
        lines.append(f"but other entries, such as the one for trees, are stricter: {additions}")
    report_terms(call, proplet, rules_file, before, result, "\n  ".join(lines), notes)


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


def find_statistics_entries(rules_file: Path, mount: str) -> list[DataAccessGrant]:
    """Return a mount's entries that `roost stats allow` changes; none under the default terms."""
    entries = mount_rules.read_entries(rules_file, mount)
    return (
        list(filter(is_statistics_grant, entries))
        if has_own_terms(entries, load_purposes())
        else []
    )


def plan_grant(
    call: CommandContext, rules_file: Path, mount: str, terms: StatisticsTerms
) -> DataAccessGrant:
    """Return a mount's statistics entry with changed terms, without writing it.

    Raises:
        UsageError: If a partner is invalid, or the mount has several such entries.
    """
    grants = mount_rules.read_rules(rules_file)
    earlier = [] if terms.reset else find_statistics_entries(rules_file, mount)
    if len(earlier) > 1:
        raise UsageError(
            f"{rules_file} has {len(earlier)} statistics entries for {mount!r}; replace them "
            "all with --reset in `roost stats allow`"
        )
    previous = earlier[0] if earlier else DataAccessGrant(mount, frozenset(), ())
    settings = _merge_settings(previous.settings, terms.settings)
    named = (*previous.partners, *parse_partners(call, rules_file, terms.partners))
    users = terms.requesters
    return DataAccessGrant(
        mount,
        frozenset({load_purposes()[STATISTICS].image}),
        (STATISTICS_TOPICS,),
        sum_of=terms.sum_of or previous.sum_of or MIN_SUM_DEVICES,
        budget=privacy_budgets_by_mount(grants).get(mount),
        partners=tuple(sorted({partner_name(partner): partner for partner in named}.values())),
        settings_json=dump_compact(dict(sorted(settings.items()))),
        requesters=previous.requesters if users is None else tuple(sorted(set(users))),
    )


def write_grant(rules_file: Path, grant: DataAccessGrant, *, reset: bool = False) -> bool:
    """Replace a mount's statistics entries durably, and return whether an entry changed.

    Entries of other forms keep their conditions for statistics, unless `reset` discards them. No
    other purpose gains anything.
    """

    def plan(_dataset: str, entries: Entries) -> Entries:
        others: list[DataAccessGrant] = []
        for entry in raise_levels(drop_defaults(entries), [STATISTICS]):
            if not is_statistics_grant(entry):
                others += remove_readers([entry], [STATISTICS]) if reset else [entry]
            elif entry.images:
                others += remove_readers([entry], [STATISTICS])
        return [*others, grant]

    return mount_rules.edit_terms(
        rules_file, [grant.mount], plan, budget=grant.budget, partners=grant.partners
    )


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
    settings = dict(_DEFAULTS) if earlier is None else earlier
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
        if name == TREES_PURPOSE:
            raise UsageError("trees have their own terms; run `roost data allow --trees`")
        if name not in ANALYSES:
            raise UsageError(f"unknown analysis {name!r:.80}; choose from {', '.join(ANALYSES)}")
    return names
