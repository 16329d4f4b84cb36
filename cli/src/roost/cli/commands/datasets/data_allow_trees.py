"""`roost data allow --trees`: a device owner's consent to boosted trees on one table."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from roost.chassis.transfer.blobs import file_sha256
from roost.cli.commands.datasets.policy_options import parse_partners, report_terms
from roost.cli.commands.datasets.stats_allow import (
    DEFAULT_MIN_SUBSET,
    NO_PARTNERS_WARNING,
    StatisticsTerms,
    find_outdated_entries,
    plan_grant,
    write_grant,
)
from roost.cli.device.combined_terms import CombinedTerms
from roost.cli.device.policy_descriptions import (
    describe_partners,
    describe_requesters,
    describe_settings,
    describe_sum_rule,
    format_image,
    is_statistics_grant,
    is_trees_grant,
)
from roost.cli.options import CommandContext
from roost.client.errors import UsageError
from roost.client_wasm import (
    guest_digest,
    released_guests,
    released_stats_guests,
    stats_guest_digest,
)
from roost.proplet.core.data_grants import ANY, DataAccessGrant
from roost.protocol.round.model_types.tree_terms import TREES_ANALYSIS
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.site.device import mount_rules
from roost.wire.notes import Note, NoteLike

_HISTOGRAM_TOPICS: Final = ("fl/#", "outputs/sum-server/+")
_WHAT_LEAVES: Final = (
    "what leaves: the column names and common categories, row counts in fine bins of every "
    "column, hundreds of histograms of gradients, and the model's scores"
)
_RISK: Final = (
    "a pooled cell can hold a single row, and then reveals its label; the minimum subset does "
    "not apply to cells"
)


def allow_trees(
    call: CommandContext,
    proplet: str | None,
    rules_file: Path,
    mount: str,
    terms: StatisticsTerms,
    *,
    training_topics: Sequence[str],
    accepts_training: bool,
) -> None:
    """Allow boosted trees on a table, on the strictest of its existing terms and the new ones.

    Args:
        call: The command's context.
        proplet: The local proplet that owns the rules file, or None for an enrolled device.
        rules_file: The rules file.
        mount: The name of the table.
        terms: The options `--sum-of`, `--partner` and `--requester`.
        training_topics: The topics for the training guest, if it is not allowed yet.
        accepts_training: Whether the owner accepts that the training guest reads every column.

    Raises:
        UsageError: If the existing terms exclude trees, or an option is invalid.
    """
    existing = [grant for grant in mount_rules.read_rules(rules_file) if grant.mount == mount]
    binding = [grant for grant in existing if _binds_statistics(grant)]
    _reject_conflicts(existing, mount)
    if not (accepts_training or _training_grants(existing)):
        _reject_column_limits(existing, mount)
    shared = _merge_terms(call, rules_file, existing, terms)
    before = CombinedTerms.of(binding)
    _require_requester(mount, shared["requesters"], before.requesters)
    notes: list[NoteLike] = [] if shared["partners"] else [NO_PARTNERS_WARNING]
    # The other terms go first, because a running proplet applies each entry immediately.
    existing = _add_empty_settings(rules_file, mount, existing)
    if _renew_statistics(call, rules_file, mount, existing):
        notes.append("the terms for statistics now also cover this release's statistics guest")
    notes += _allow_evaluation(rules_file, mount, existing, training_topics, shared)
    statistics = [grant for grant in existing if is_statistics_grant(grant)]
    settings: dict[str, object] = {"analyses": [TREES_ANALYSIS]}
    if not statistics:
        settings |= {} if binding else {"min_subset": DEFAULT_MIN_SUBSET}
        for earlier in filter(is_trees_grant, existing):
            settings |= earlier.settings or {}
    # A running fit may still use an earlier guest.
    allowed = {image for grant in filter(is_trees_grant, existing) for image in grant.images}
    guests = [stats_guest_digest(), *filter(allowed.__contains__, released_stats_guests())]
    entry = mount_rules.add_grant(
        rules_file, mount, [*map(format_image, guests)], [*_HISTOGRAM_TOPICS], **shared,
        settings=settings, replaces=lambda other: other.mount == mount and is_trees_grant(other),
    )  # fmt: skip
    if not existing:
        notes.append(f"no other program may read {mount!r} now")
    grants = [grant for grant in mount_rules.read_rules(rules_file) if grant.mount == mount]
    after = CombinedTerms.of([grant for grant in grants if grant.admits(stats_guest_digest())])
    if binding and (additions := after.describe_additions(before)):
        notes.append(Note.warning(f"these terms for trees also bind your statistics: {additions}"))
    lines = [
        f"boosted trees on {mount!r} are allowed ({rules_file}):",
        _WHAT_LEAVES,
        _RISK,
        f"each histogram {describe_sum_rule(after.sum_of)}",
        *([describe_partners(after.partners)] if after.partners else []),
        *(f"histograms share the columns and thresholds of statistics: {describe_settings(grant)}"
          for grant in statistics),
        describe_requesters(after.requesters),
    ]  # fmt: skip
    result = {
        "mount": mount, "trees": True, "reports": False, "sum_of": after.sum_of,
        "partners": list(after.partners), "requesters": after.requesters, "new": entry is not None,
    }  # fmt: skip
    report_terms(call, proplet, rules_file, result, "\n  ".join(lines), notes)


def _binds_statistics(grant: DataAccessGrant) -> bool:
    """Return whether an entry, other than the one for trees, is for any statistics guest."""
    guests = (stats_guest_digest(), *released_stats_guests())
    return any(map(grant.admits, guests)) and not is_trees_grant(grant)


def _training_grants(existing: Sequence[DataAccessGrant]) -> list[DataAccessGrant]:
    """Return the entries that let the training guest of any release send results."""
    guests = (guest_digest(), *map(file_sha256, released_guests()))
    return [grant for grant in existing if grant.topics and any(map(grant.admits, guests))]


def _reject_column_limits(existing: Sequence[DataAccessGrant], mount: str) -> None:
    if any("columns" in (grant.settings or {}) for grant in existing):
        raise UsageError(
            f"cannot allow trees on {mount!r} within its --columns: the training guest evaluates "
            "the model, and ignores --columns and --min-subset. Add --training to let it read "
            "every column, in secure sums only. To withhold a column, first import the table "
            "again with `roost data import --leave-out COLUMN`"
        )


def _require_requester(mount: str, *lists: Sequence[str] | None) -> None:
    named = [set(users) for users in lists if users is not None]
    if named and not set.intersection(*named):
        raise UsageError(
            f"cannot allow trees on {mount!r}: no user is in all of its lists of requesters, so "
            "nobody could fit trees or run statistics. `roost data policy` shows the lists; add "
            "the user with --requester in `roost stats allow` and `roost data allow --training`"
        )


def _allow_evaluation(
    rules_file: Path,
    mount: str,
    existing: Sequence[DataAccessGrant],
    topics: Sequence[str],
    shared: dict[str, Any],
) -> list[str]:
    """Allow this release's training guest unless it is allowed, and return notes on the change."""
    allowed, images = _training_grants(existing), [f"sha256:{guest_digest()}"]
    if any(grant.admits(guest_digest()) for grant in allowed):
        return []
    if allowed:
        if not mount_rules.extend_grants_to_images(rules_file, mount, images):
            raise UsageError(
                f"cannot allow trees on {mount!r}: the entry for the training guest {images[0]}, "
                f"which evaluates the model, has no topics; add {', '.join(topics)} in {rules_file}"
            )
        return ["the terms for training now also cover this release's training guest"]
    mount_rules.add_grant(rules_file, mount, images, [*topics], **shared)
    note = (
        f"the training guest, which evaluates the model, may now read {mount!r} too. It can also "
        "train other models, but only with secure aggregation. It ignores --columns and "
        '--min-subset. To withdraw, delete both the entry with `analyses = ["trees"]` and the '
        f"one for {images[0]}"
    )
    return [note]


def _reject_conflicts(existing: Sequence[DataAccessGrant], mount: str) -> None:
    if any(grant.budget for grant in existing):
        raise UsageError(
            f"cannot allow trees on {mount!r}: it has a privacy budget, and they add no noise"
        )
    if any((grant.settings or {}).get("min_cell", 1) not in (0, 1) for grant in existing):
        raise UsageError(
            f"cannot allow trees on {mount!r}: their histograms cannot meet its --min-cell. To "
            f"give that up, run `roost stats allow --dataset {mount} --min-cell 1`"
        )
    if any(grant.numbers for grant in existing if _binds_statistics(grant)):
        raise UsageError(
            f"cannot allow trees on {mount!r}: histograms vary in size, so remove `numbers` from "
            "the statistics guest's entry"
        )


def _merge_terms(
    call: CommandContext,
    rules_file: Path,
    existing: Sequence[DataAccessGrant],
    terms: StatisticsTerms,
) -> dict[str, Any]:
    """Return the dataset's strictest terms as an entry's keys. An option replaces such a term."""
    named = [partner for grant in existing for partner in grant.partners]
    named += parse_partners(call, rules_file, terms.partners)
    lists = [set(grant.requesters) for grant in existing if grant.requesters is not None]
    return {
        "reports": False,
        "sum_of": terms.sum_of or max([MIN_SUM_DEVICES, *(g.sum_of or 0 for g in existing)]),
        "partners": sorted({partner_name(partner): partner for partner in named}.values()),
        "requesters": terms.requesters or (sorted(set.intersection(*lists)) if lists else None),
    }


def _add_empty_settings(
    rules_file: Path, mount: str, existing: list[DataAccessGrant]
) -> list[DataAccessGrant]:
    """Give the statistics guest's entries empty settings if none has any; return all entries.

    Otherwise the guest would receive only the settings for trees, and refuse other analyses.
    """
    binding = [grant for grant in existing if _binds_statistics(grant)]
    if any(grant.settings is not None for grant in binding):
        return existing
    for grant in binding:
        if grant.topics and ANY not in grant.images:
            mount_rules.add_grant(
                rules_file, mount, [*map(format_image, sorted(grant.images))], [*grant.topics],
                reports=grant.reports, sum_of=grant.sum_of, partners=grant.partners, settings={},
                requesters=grant.requesters, replaces=grant.__eq__,
            )  # fmt: skip
    return [grant for grant in mount_rules.read_rules(rules_file) if grant.mount == mount]


# Stored: 0.5.0
def _renew_statistics(
    call: CommandContext, rules_file: Path, mount: str, existing: Sequence[DataAccessGrant]
) -> bool:
    """Extend earlier statistics guests' entries to this one, so that their terms bind trees.

    Returns:
        Whether an entry changed.
    """
    current = stats_guest_digest()
    if any(is_statistics_grant(grant) and not grant.admits(current) for grant in existing):
        return write_grant(rules_file, plan_grant(call, rules_file, mount, StatisticsTerms()))
    handwritten = [g for g in find_outdated_entries(existing, mount) if not is_trees_grant(g)]
    return mount_rules.copy_grants(rules_file, handwritten, [f"sha256:{current}"])
