"""`roost stats allow`: a device owner's consent to federated statistics on one table."""

from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import click
from roost.cli.commands.policy_options import (
    delta_option,
    epsilon_option,
    file_option,
    init_ledger,
    parse_partners,
    partner_option,
    resolve_budget,
    select_rules_file,
    warn_of_gaps,
)
from roost.cli.device.policy_descriptions import (
    STATISTICS_TOPICS,
    describe_budget,
    describe_partners,
    describe_settings,
    describe_sum_rule,
    is_statistics_grant,
)
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_local_options
from roost.cli.spellings import on_option, renamed_option
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import ANALYSES, released_stats_guests, stats_guest_digest
from roost.proplet.core.data_grants import DataAccessGrant, privacy_budgets_by_mount
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.device import local_proplets, mount_rules

DEFAULT_MIN_SUBSET: Final = 5
PER_DEVICE_MIN_CELL: Final = 5
"""The default smallest cell of results that no other device's rows hide."""
_THRESHOLD: Final = click.IntRange(1, 1_000_000)


@click.command(
    "allow",
    cls=SectionedCommand,
    sections={
        "Data": "--dataset --on --file --reset",
        "Disclosure control": "--analyses --columns --min-subset --min-cell --per-device",
        "Secure aggregation": "--partner --sum-of",
        "Privacy budget": "--epsilon --delta",
    },
)
@renamed_option(
    "--dataset",
    "--data",
    "--mount",
    "mount",
    required=True,
    metavar="NAME",
    help="Name of the table.",
)
@on_option("--proplet", help="Proplet that has the table.")
@file_option
@click.option(
    "--analyses",
    multiple=True,
    metavar="NAMES",
    show_default="all",
    help=f"Allowed analyses, comma-separated: {', '.join(ANALYSES)}.",
)
@click.option(
    "--columns",
    multiple=True,
    metavar="NAMES",
    show_default="all",
    help="Columns that statistics may read, comma-separated. Does not apply to training.",
)
@click.option(
    "--min-subset",
    type=_THRESHOLD,
    metavar="PEOPLE",
    show_default=str(DEFAULT_MIN_SUBSET),
    help="Refuse a query that selects, excludes or groups fewer of this device's people.",
)
@click.option(
    "--min-cell",
    type=_THRESHOLD,
    metavar="PEOPLE",
    show_default=f"none, or {PER_DEVICE_MIN_CELL} with --per-device",
    help="Refuse a query with a cell or bin that has fewer of this device's people, unless it is "
    "empty. A small device then refuses most histograms and survival curves.",
)
@click.option(
    "--per-device/--no-per-device",
    default=None,
    help="Also allow results for this device alone, which partners and sums do not hide.",
)
@partner_option
@click.option(
    "--sum-of",
    type=click.IntRange(MIN_SUM_DEVICES, MAX_SUM_DEVICES),
    metavar="DEVICES",
    show_default=str(MIN_SUM_DEVICES),
    help="Minimum number of devices in each secure sum.",
)
@epsilon_option
@delta_option
@click.option("--reset", is_flag=True, help="Discard the earlier terms, including the partners.")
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
    require_id("mount", mount)
    rules_file = select_rules_file(call, proplet, file)

    def is_replaced(grant: DataAccessGrant) -> bool:
        return grant.mount == mount and is_statistics_grant(grant)

    before = mount_rules.read_rules(rules_file)
    earlier = [] if reset else list(filter(is_replaced, before))
    if len(earlier) > 1:
        raise UsageError(
            f"{rules_file} has {len(earlier)} statistics entries for {mount!r}; edit the file by "
            "hand, or replace them all with --reset"
        )
    previous = earlier[0] if earlier else DataAccessGrant(mount, frozenset(), ())
    given = {
        "analyses": _parse_analyses(analyses),
        "columns": _split_names("--columns", columns),
        "min_subset": min_subset,
        "min_cell": min_cell,
        "per_device": per_device,
    }
    settings = _merge_settings(previous.settings, given)
    named = (*previous.partners, *parse_partners(call, rules_file, partners))
    current = sorted({partner_name(partner): partner for partner in named}.values())
    sum_of = sum_of or previous.sum_of or MIN_SUM_DEVICES
    limit = resolve_budget(privacy_budgets_by_mount(before).get(mount), epsilon, delta)
    # All devices of a sum run one guest, and other owners may only have allowed an earlier one.
    images = [f"sha256:{digest}" for digest in (stats_guest_digest(), *released_stats_guests())]
    added = mount_rules.add_grant(
        rules_file, mount, images, [STATISTICS_TOPICS], reports=False, sum_of=sum_of,
        budget=limit, partners=current, settings=settings, replaces=is_replaced,
    )  # fmt: skip
    warning = local_proplets.unused_rules_file_warning(call.state, rules_file)
    terms = [
        describe_settings(next(filter(is_replaced, mount_rules.read_rules(rules_file)))),
        f"its output {describe_sum_rule(sum_of)}",
        *([describe_partners(current)] if current else []),
        *([f"it reads the table {describe_budget(limit)}"] if limit else []),
    ]
    status = "not in force: " if warning else ""
    call.out.result(
        {"mount": mount, "images": images, "sum_of": sum_of, "partners": current,
         "settings": settings, "budget": limit and asdict(limit), "file": str(rules_file),
         "new": added is not None, "in_force": warning is None},
        "\n  ".join([f"{status}statistics on {mount!r} are allowed ({rules_file}):", *terms]),
    )  # fmt: skip
    if warning:
        call.out.note(warning)
    if limit is not None:
        init_ledger(call, rules_file, mount, limit, is_local_proplet=proplet is not None)
    elif not current:
        call.out.note(
            "warning: without --partner, the operator can isolate this device's results by summing "
            "it with devices of their own. Exchange `roost data fingerprint` with the other owners"
        )
    if not any(grant.mount == mount for grant in before):
        call.out.note(
            f"no other program may read {mount!r} now; `roost data allow` adds training with "
            "--sum-of, --epsilon or --topic"
        )
    warn_of_gaps(call, proplet, rules_file, mount)


def _merge_settings(earlier: dict[str, Any] | None, given: dict[str, Any]) -> dict[str, Any]:
    """Return the earlier settings, or else the defaults, updated with the given options."""
    settings = {"min_subset": DEFAULT_MIN_SUBSET} if earlier is None else earlier
    settings |= {name: value for name, value in given.items() if value is not None}
    if given["per_device"]:
        settings.setdefault("min_cell", PER_DEVICE_MIN_CELL)
    return settings


def _split_names(option: str, values: Sequence[str]) -> list[str] | None:
    """Return the distinct names in an option's comma-separated values; None if it is absent.

    Raises:
        UsageError: If a name is empty.
    """
    names = [name.strip() for value in values for name in value.split(",")]
    if not all(names):
        raise UsageError(f"{option} has an empty name: {','.join(values)!r:.200}")
    return list(dict.fromkeys(names)) or None


def _parse_analyses(values: Sequence[str]) -> list[str] | None:
    """Return the analyses that `--analyses` names; None if it is absent.

    Raises:
        UsageError: If one is unknown.
    """
    names = _split_names("--analyses", values)
    for name in names or ():
        if name not in ANALYSES:
            raise UsageError(f"unknown analysis {name!r:.80}; choose from {', '.join(ANALYSES)}")
    return names
