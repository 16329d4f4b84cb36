"""The grants in force on a dataset, from its owner's entries, purposes and trust (GUEST-110 ff.).

The proplet, its presence and every display of a dataset's terms use `effective_terms`.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from roost.proplet.core.data_grants import ANY, DataAccessGrant, GrantOrigin, highest_levels
from roost.protocol.task.owner_policy import ANY_PROGRAM, MIN_COUNT_SETTING
from roost.protocol.task.stream_topics import LOCAL_PREFIX
from roost.wire.json import dump_compact
from roost.wire.purposes import (
    DEFAULTS_IMAGE,
    Purpose,
    PurposeCatalog,
    PurposeLevel,
    is_reserved_image,
)
from roost.wire.topic import covers

ALL_TOPICS = ("#", f"{LOCAL_PREFIX}#")
"""The filters that cover every topic, on the site's broker and on a local one."""


class TermsKind(StrEnum):
    """The source of a dataset's terms."""

    OWN = "own"
    """The owner's entries, and nothing else."""
    DEFAULT = "default"
    """The default terms, and what the owner approved beside them."""
    TRUSTED = "trusted"
    """No restriction, because the dataset has no own terms and the owner trusts the site."""


@dataclass(frozen=True, slots=True)
class DatasetTerms:
    """The terms in force on one dataset.

    Attributes:
        dataset: The dataset's name.
        kind: The source of the terms.
        grants: The grants. Their images are digests and programs, never a purpose's image.
    """

    dataset: str
    kind: TermsKind
    grants: tuple[DataAccessGrant, ...]

    @property
    def purposes(self) -> dict[str, int]:
        """The level of each purpose that the terms include."""
        return highest_levels(self.grants)


def effective_terms(
    entries: Iterable[DataAccessGrant],
    dataset: str,
    catalog: PurposeCatalog,
    *,
    trusts_site: bool = False,
) -> DatasetTerms:
    """Return the terms in force on a dataset.

    Args:
        entries: The entries of the rules file, as `read_grants` returns them, for any datasets.
        dataset: The dataset's name.
        catalog: The purposes of the installed release.
        trusts_site: Whether the owner trusts the site, which matters only without own terms.
    """
    listed = [entry for entry in entries if entry.mount == dataset]
    if has_own_terms(listed, catalog):
        return DatasetTerms(dataset, TermsKind.OWN, _expand(listed, catalog, GrantOrigin.OWNER))
    if trusts_site:
        levels = tuple(PurposeLevel(purpose.name, purpose.level) for purpose in catalog)
        anything = replace(open_grant(dataset, ANY, GrantOrigin.TRUST), purposes=levels)
        return DatasetTerms(dataset, TermsKind.TRUSTED, (anything,))
    approved = _expand(listed, catalog, GrantOrigin.APPROVAL)
    # The strictest grant binds, so a default would cancel an approval of looser conditions.
    replaced = highest_levels(approved)
    defaults = [
        purpose_entry(dataset, purpose)
        for purpose in catalog
        if purpose.is_default and purpose.name not in replaced
    ]
    grants = (
        *_expand(defaults, catalog, GrantOrigin.DEFAULT),
        open_grant(dataset, ANY_PROGRAM, GrantOrigin.DEFAULT),
        *approved,
    )
    return DatasetTerms(dataset, TermsKind.DEFAULT, grants)


def has_own_terms(entries: Sequence[DataAccessGrant], catalog: PurposeCatalog) -> bool:
    """Return whether one dataset's entries replace the default terms."""
    images = {image for entry in entries for image in entry.images}
    # Stored: 0.6.0, whose commands do not remove the marker. No approval names a built-in digest.
    keeps_defaults = DEFAULTS_IMAGE in images and not any(map(catalog.served_by, images))
    return any(entry.budget is not None or not keeps_defaults for entry in entries)


def purpose_entry(dataset: str, purpose: Purpose) -> DataAccessGrant:
    """Return the entry that allows a purpose at its current level, on the catalog's conditions."""
    settings = purpose.settings
    return DataAccessGrant(
        dataset,
        frozenset({purpose.image}),
        purpose.topics,
        purpose.reports,
        purpose.sum_of,
        settings_json=None if settings is None else dump_compact(dict(sorted(settings.items()))),
    )


def open_grant(dataset: str, image: str, origin: GrantOrigin) -> DataAccessGrant:
    """Return a grant without conditions for one image."""
    return DataAccessGrant(dataset, frozenset({image}), ALL_TOPICS, reports=True, origin=origin)


def _expand(
    entries: Sequence[DataAccessGrant], catalog: PurposeCatalog, origin: GrantOrigin
) -> tuple[DataAccessGrant, ...]:
    grants = [grant for entry in entries for grant in _split(entry, catalog)]
    return tuple(replace(_limit_outdated(grant, grants), origin=origin) for grant in grants)


def _split(entry: DataAccessGrant, catalog: PurposeCatalog) -> Iterator[DataAccessGrant]:
    """Yield one grant for each installed guest that an entry admits, and one for its pins."""
    settings, levels = entry.settings, dict[str, int]()
    for image in entry.images:
        for name, level in catalog.levels_of(image, settings).items():
            levels[name] = max(level, levels.get(name, 0))
    min_count = (settings or {}).get(MIN_COUNT_SETTING)
    for guest in dict.fromkeys(purpose.guest for purpose in catalog if purpose.name in levels):
        held = [p for p in catalog if p.guest == guest and p.name in levels]
        peers = frozenset(
            peer
            for purpose in held
            for peer in purpose.peers
            if peer in entry.images
            or (purpose.admits_peers and levels[purpose.name] >= purpose.released[peer])
        )
        yield replace(
            entry,
            images=peers | {guest},
            purposes=tuple(PurposeLevel(p.name, levels[p.name]) for p in held),
            peers=peers - {guest},
            min_count=min_count if type(min_count) is int else None,
        )
    pins = frozenset(
        image
        for image in entry.images
        if not (is_reserved_image(image) or catalog.served_by(image))
    )
    # An entry that admits nothing may still carry the dataset's budget.
    if pins or (not levels and (entry.budget or DEFAULTS_IMAGE not in entry.images)):
        yield replace(entry, images=pins)


def _limit_outdated(grant: DataAccessGrant, grants: Sequence[DataAccessGrant]) -> DataAccessGrant:
    """Limit a grant's topics and reports to those that the owner gave its purposes' highest level.

    The topics and reports of a guest's grants add up. Without the limit, what only a higher level
    sends could therefore go where the owner allowed only a lower level's results.
    """
    highest = highest_levels(grants)
    for name, level in grant.purposes:
        if level < highest[name]:
            newest = [other for other in grants if (name, highest[name]) in other.purposes]
            allowed = [topic for other in newest for topic in other.topics]
            grant = replace(
                grant,
                topics=tuple(t for t in grant.topics if any(covers(wide, t) for wide in allowed)),
                reports=grant.reports and any(other.reports for other in newest),
            )
    return grant
