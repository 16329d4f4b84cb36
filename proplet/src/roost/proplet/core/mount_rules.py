"""The owner's rules for all mounts, and the restrictions that follow for a task (GUEST-040 ff.)."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from roost.proplet.core.data_grants import DataAccessGrant, GrantOrigin
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.core.effective_terms import (
    DatasetTerms,
    TermsKind,
    effective_terms,
    has_own_terms,
    open_grant,
)
from roost.wire.purposes import PurposeCatalog


@dataclass(frozen=True, slots=True)
class MountRules:
    """The current contents of the owner's mount rules file, and what gives them their meaning.

    Attributes:
        grants: The file's entries.
        closed: Mounts that had own terms earlier in this process but are no longer listed.
        broken: The reason the file cannot be read, or None if it can.
        catalog: The purposes of the installed release.
        trusts_site: Whether the owner trusts the site.
    """

    grants: tuple[DataAccessGrant, ...] = ()
    closed: frozenset[str] = frozenset()
    broken: str | None = None
    catalog: PurposeCatalog = field(default_factory=PurposeCatalog)
    trusts_site: bool = False

    @property
    def with_own_terms(self) -> frozenset[str]:
        """The names of the mounts whose owner has replaced the default terms."""
        entries = dict[str, list[DataAccessGrant]]()
        for grant in self.grants:
            entries.setdefault(grant.mount, []).append(grant)
        return self.closed | {
            name for name in entries if has_own_terms(entries[name], self.catalog)
        }

    def reloaded(self, grants: tuple[DataAccessGrant, ...]) -> "MountRules":
        """Return the access rules after a reload. A mount dropped from the file stays closed."""
        closed = self.with_own_terms - {grant.mount for grant in grants}
        return replace(self, grants=grants, closed=closed, broken=None)

    def with_error(self, why: str) -> "MountRules":
        """Return the rules marked as unreadable, keeping the previous grants."""
        return replace(self, broken=why)

    def terms(self, mount: str) -> DatasetTerms:
        """Return the terms in force on a mount."""
        if mount in self.closed:
            return DatasetTerms(mount, TermsKind.OWN, ())
        return effective_terms(self.grants, mount, self.catalog, trusts_site=self.trusts_site)

    def restricted_mounts_for(self, image: str) -> frozenset[str]:
        """Return the mounts that limit a program by secure sums, a privacy budget or settings."""
        return frozenset(
            grant.mount
            for grant in self.grants
            if grant.sum_of or grant.budget or grant.settings_json or grant.requesters
            if image in grant.images
        )

    def guard(self, mounts: Iterable[str], kept: Iterable[tuple[str, str]] = ()) -> DataGuard:
        """Return the restrictions for a task.

        Args:
            mounts: The mounts that the task reads, which must include aliases.
            kept: The mounts and guests to which the task kept its access at an upgrade (GUEST-119).
        """
        names, grants = sorted(set(mounts)), dict[str, tuple[DataAccessGrant, ...]]()
        services = [open_grant(mount, image, GrantOrigin.SERVICE) for mount, image in kept]
        for terms in map(self.terms, names):
            if terms.kind is TermsKind.OWN:
                grants[terms.dataset] = terms.grants
            elif terms.kind is TermsKind.DEFAULT:
                own = (grant for grant in services if grant.mount == terms.dataset)
                grants[terms.dataset] = (*terms.grants, *own)
        return DataGuard(grants, self.broken if names else None, catalog=self.catalog)
