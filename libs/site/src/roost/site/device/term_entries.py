"""Pure changes to the entries of one dataset's terms (OWNER-040 ff.).

An entry can name a purpose directly, or by the digest of a built-in guest. These functions
recognize both forms, and write only the first form.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm import STATISTICS, TRAINING, TREES_PURPOSE
from roost.proplet.core.data_grants import DataAccessGrant, GrantOrigin
from roost.proplet.core.effective_terms import effective_terms, has_own_terms
from roost.protocol.task.owner_policy import partner_name
from roost.wire.json import dump_compact
from roost.wire.purposes import DEFAULTS_IMAGE, parse_purpose_image, purpose_image

STATISTICS_TOPICS: Final = "stats/#"
PER_DEVICE_MIN_CELL: Final = 5
"""The default smallest cell of results that no other device's rows hide."""

Entries = Sequence[DataAccessGrant]


def purposes_of(entry: DataAccessGrant) -> dict[str, int]:
    """Return the level of each purpose that an entry, or a grant in force, allows."""
    catalog, settings = load_purposes(), entry.settings
    named = (item for image in entry.images for item in catalog.levels_of(image, settings).items())
    return dict(entry.purposes or sorted(named))


def is_statistics_grant(entry: DataAccessGrant) -> bool:
    """Return whether an entry has the form that `roost stats allow` writes."""
    has_form = entry.settings is not None and entry.topics == (STATISTICS_TOPICS,)
    return has_form and not is_trees_grant(entry)


def is_trees_grant(entry: DataAccessGrant) -> bool:
    """Return whether an entry allows boosted trees, but no statistics."""
    return purposes_of(entry).keys() & {TREES_PURPOSE, STATISTICS} == {TREES_PURPOSE}


def select_training_terms(entries: Entries) -> list[DataAccessGrant]:
    """Return the entries that another program needs to have a dataset's terms for training."""
    parts = (part for split in _split(drop_defaults(entries)) for part in split)
    return [part for part in parts if TRAINING in purposes_of(part)]


def drop_defaults(entries: Entries) -> list[DataAccessGrant]:
    """Return the entries without the marker of the default terms, so that they are own terms."""
    return [
        replace(entry, images=entry.images - {DEFAULTS_IMAGE})
        for entry in entries
        if entry.images != {DEFAULTS_IMAGE}
    ]


def keep_defaults(dataset: str, before: Entries, after: Entries) -> list[DataAccessGrant]:
    """Return changed entries, with the marker of the default terms if the dataset had those."""
    own = drop_defaults(after)
    if has_own_terms(before, load_purposes()):
        return own or [DataAccessGrant(dataset, frozenset(), ())]  # No entry would mean defaults.
    if not (own or before):
        return []
    return [DataAccessGrant(dataset, frozenset({DEFAULTS_IMAGE}), ()), *own]


def raise_levels(entries: Entries, names: Collection[str]) -> list[DataAccessGrant]:
    """Raise purposes to this release's level, on the conditions that their entries have."""
    current = {purpose.name: purpose.level for purpose in load_purposes() if purpose.name in names}

    def raised(part: DataAccessGrant) -> DataAccessGrant:
        levels = {name: current.get(name, level) for name, level in purposes_of(part).items()}
        return _with_purposes(part, levels) if levels else part

    changed: list[DataAccessGrant] = []
    for entry, parts in zip(entries, _split(entries), strict=True):
        changed += map(raised, parts) if current.keys() & purposes_of(entry) else [entry]
    return changed


def remove_readers(entries: Entries, readers: Collection[str]) -> list[DataAccessGrant]:
    """Remove purposes, by name, and images. An entry that is left without a reader is dropped."""
    kept = []
    for entry, parts in zip(entries, _split(entries), strict=True):
        if not purposes_of(entry).keys().isdisjoint(readers):
            rest = [_without(part, readers) for part in parts]
        else:
            rest = [replace(entry, images=entry.images.difference(readers))]
        kept += [part for part in rest if part.images or not entry.images]
    return kept


def readers_named_by(images: Iterable[str]) -> set[str]:
    """Return the purposes that images stand for, by name, and all other images."""
    readers = set[str]()
    for image in images:
        named = parse_purpose_image(image)
        served = [purpose.name for purpose in load_purposes().served_by(image)]
        readers.update([named.name] if named else served or [image])
    return readers


def inherit_conditions(entry: DataAccessGrant, others: Entries) -> DataAccessGrant:
    """Return an entry with the strictest sums, partners and requesters of itself and others."""
    every = (*others, entry)
    partners = {partner_name(partner): partner for other in every for partner in other.partners}
    lists = [set(other.requesters) for other in every if other.requesters is not None]
    sum_of = max(other.sum_of or 0 for other in every) or None
    return replace(
        entry,
        reports=entry.reports and not sum_of,
        sum_of=sum_of,
        partners=tuple(sorted(partners.values())),
        requesters=tuple(sorted(set.intersection(*lists))) if lists else None,
    )


def with_settings(entry: DataAccessGrant, settings: Mapping[str, Any]) -> DataAccessGrant:
    """Return an entry with exactly these settings."""
    return replace(entry, settings_json=dump_compact(dict(sorted(settings.items()))))


def _without(part: DataAccessGrant, readers: Collection[str]) -> DataAccessGrant:
    if not (levels := purposes_of(part)):
        return replace(part, images=part.images.difference(readers))
    settings = part.settings or {}
    if TREES_PURPOSE in levels and isinstance(analyses := settings.get("analyses"), list):
        # The previous release's guest knows no purposes, and obeys only this list.
        kept = [
            name
            for name in analyses
            if (TREES_PURPOSE if name == TREES_PURPOSE else STATISTICS) not in readers
        ]
        part = with_settings(part, {**settings, "analyses": kept})
    return _with_purposes(part, {name: n for name, n in levels.items() if name not in readers})


def _with_purposes(entry: DataAccessGrant, levels: Mapping[str, int]) -> DataAccessGrant:
    return replace(entry, images=frozenset(purpose_image(*item) for item in levels.items()))


def _split(entries: Entries) -> list[list[DataAccessGrant]]:
    """Return, for each entry, equivalent entries that name one guest's purposes, or only pins."""

    def expand(listed: Entries) -> Entries:
        own = drop_defaults(listed)
        return effective_terms(own, own[0].mount, load_purposes()).grants if own else ()

    def restore(grant: DataAccessGrant) -> DataAccessGrant:
        entry = replace(
            grant, origin=GrantOrigin.OWNER, purposes=(), peers=frozenset(), min_count=None
        )
        return _with_purposes(entry, dict(grant.purposes)) if grant.purposes else entry

    # The entries are expanded together, because a newer entry limits an older entry's topics.
    grants = iter(expand(entries))
    return [[restore(next(grants)) for _ in expand([entry])] for entry in entries]
