"""The entry that allows boosted trees, and its relation to a dataset's other terms (STAT-097)."""

from dataclasses import replace
from typing import Any

from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import UsageError
from roost.client_wasm import STATISTICS, TREES_PURPOSE
from roost.proplet.core.data_grants import ANY, DataAccessGrant
from roost.proplet.core.effective_terms import purpose_entry
from roost.site.device.term_entries import (
    Entries,
    inherit_conditions,
    is_trees_grant,
    purposes_of,
    raise_levels,
    with_settings,
)


def select_statistics_terms(entries: Entries) -> list[DataAccessGrant]:
    """Return the entries that allow statistics. They bind trees too, which have the same guest."""
    return [entry for entry in entries if ANY in entry.images or STATISTICS in purposes_of(entry)]


def add_trees(dataset: str, entries: Entries, conditions: DataAccessGrant) -> list[DataAccessGrant]:
    """Return a dataset's entries with one entry for trees, which retains earlier settings.

    Args:
        dataset: The dataset's name.
        entries: The dataset's entries.
        conditions: An entry with the sum, partners and requesters for the trees.

    Raises:
        UsageError: If the other terms exclude trees.
    """
    statistics = select_statistics_terms(entries)
    _reject_conflicts(dataset, entries, statistics)
    lists = [set(e.requesters) for e in (conditions, *statistics) if e.requesters is not None]
    if lists and not set.intersection(*lists):
        raise UsageError(
            f"cannot allow trees on {dataset!r}: no user is in all of its lists of requesters, so "
            "nobody could fit trees or run statistics. `roost data policy` shows the lists; add "
            "the user with --requester in `roost stats allow` and `roost data allow --training`"
        )
    entries = raise_levels(entries, [TREES_PURPOSE])
    entry = inherit_conditions(purpose_entry(dataset, load_purposes()[TREES_PURPOSE]), [conditions])
    settings = {"analyses": [TREES_PURPOSE]} if statistics else entry.settings or {}
    for earlier in filter(is_trees_grant, entries):
        settings = earlier.settings or settings
    others = [other for other in entries if not is_trees_grant(other)]
    if all(other.settings is None for other in statistics):
        # Otherwise the guest would receive only the settings for trees, and refuse other analyses.
        others = [
            with_settings(other, {}) if other.topics and STATISTICS in purposes_of(other) else other
            for other in others
        ]
    return [*others, with_settings(entry, settings)]


def pass_limits_to_trees(entries: Entries, statistics: Entries) -> list[DataAccessGrant]:
    """Give the entries for trees every limit of the entries for statistics, which are removed."""

    def limit(entry: DataAccessGrant) -> DataAccessGrant:
        settings: dict[str, Any] = entry.settings or {}
        for other in (other.settings or {} for other in statistics):
            if isinstance(columns := other.get("columns"), list):
                settings["columns"] = [c for c in settings.get("columns", columns) if c in columns]
            for name in ("min_subset", "min_cell"):
                if isinstance(other.get(name), int | float):
                    settings[name] = max(other[name], settings.get(name, 0))
        numbers = next(filter(None, (other.numbers for other in (entry, *statistics))), None)
        limited = with_settings(inherit_conditions(entry, statistics), settings)
        return replace(limited, numbers=numbers)

    return [limit(entry) if is_trees_grant(entry) else entry for entry in entries]


def _reject_conflicts(dataset: str, entries: Entries, statistics: Entries) -> None:
    if any(entry.budget for entry in entries):
        raise UsageError(
            f"cannot allow trees on {dataset!r}: it has a privacy budget, and they add no noise"
        )
    if any((entry.settings or {}).get("min_cell", 1) not in (0, 1) for entry in entries):
        raise UsageError(
            f"cannot allow trees on {dataset!r}: their histograms cannot meet its --min-cell. To "
            f"give that up, run `roost stats allow --dataset {dataset} --min-cell 1`"
        )
    if any(entry.numbers for entry in statistics):
        raise UsageError(
            f"cannot allow trees on {dataset!r}: histograms vary in size, but its statistics must "
            f"have a fixed size. To give that up, run `roost stats allow --dataset {dataset} "
            "--reset` with your other terms"
        )
