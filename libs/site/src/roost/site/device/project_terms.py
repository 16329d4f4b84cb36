"""Which datasets' terms block a project, and which terms its approval adds (OWNER-016)."""

import hashlib
import json
import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import UsageError
from roost.proplet.adapters.data.mounts import find_binding_mounts, find_mounts
from roost.proplet.core.data_grants import DataAccessGrant, privacy_budgets_by_mount
from roost.proplet.core.effective_terms import has_own_terms
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.projects import SHORT_DIGITS
from roost.site.device.consent_decisions import DeviceConsents
from roost.site.device.consent_terms import plan_consent
from roost.site.device.mount_rules import copy_grants, read_rules
from roost.site.device.project_approvals import Version
from roost.site.device.term_entries import select_training_terms


@dataclass(frozen=True)
class TermsOffer:
    """The terms on which an approval lets a version of a project read a dataset with own terms.

    Attributes:
        dataset: The dataset's name.
        source: The approved version that has the terms, or None.
        grants: The entries to copy.
        existing: The dataset's entries that already admit the version, and continue to apply.
        is_copy: Whether the terms are the source's or, without a source, built-in training's.
            Otherwise they repeat the dataset's strictest sums, partners and requesters.
    """

    dataset: str
    source: Version | None
    grants: tuple[DataAccessGrant, ...]
    existing: tuple[DataAccessGrant, ...]
    is_copy: bool = True

    @property
    def title(self) -> str:
        """The origin of the terms, as a noun phrase."""
        if not self.is_copy:
            return "the dataset's strictest terms"
        return f"the same terms as {self.source or 'built-in training'}"


@dataclass(frozen=True)
class Blocker:
    """A dataset whose terms prevent a version from running.

    Attributes:
        version: The version.
        dataset: The dataset's name.
        reason: What the terms forbid, as a clause.
        purpose: What `command` does, as a phrase that starts with "To".
        command: The command that lets the version run, without the option that selects the device.
        is_offered: Whether `find_offers` has terms that let the version run.
    """

    version: Version
    dataset: str
    reason: str
    purpose: str
    command: str
    is_offered: bool

    def describe(self, option: str) -> str:
        """Return the reason and the fix. `option` selects the device in a command."""
        return f"{self.reason}. {self.purpose}, run `{self.command} {option}`"


def find_blockers(version: Version) -> list[Blocker]:
    """Return the datasets whose terms let a version read nothing, or send nothing."""
    offers, blockers = {o.dataset: o for o in find_offers(version) if _sends(o.grants)}, []
    for dataset, entries in _read_binding_terms(version).items():
        if _is_blocked(version, entries):
            is_admitted = any(entry.admits(version.digest) for entry in entries)
            action = "send any result from" if is_admitted else "read"
            reason = f"the dataset's terms do not let this version {action} '{dataset}'"
            offer = offers.get(dataset)
            purpose, words = _choose_fix(version, entries, offer)
            command, is_offered = shlex.join(words), offer is not None
            blockers.append(Blocker(version, dataset, reason, purpose, command, is_offered))
    return blockers


def find_blocked_approvals(versions: Iterable[Version]) -> list[Blocker]:
    """Return what blocks the versions that are approved and that no newer version supersedes."""
    approved = (v for v in versions if v.is_approved)
    with suppress(UsageError):  # Invalid terms must not prevent a listing or a withdrawal.
        blockers = (b for v in approved if not v.is_superseded for b in find_blockers(v))
        return [
            blocker for blocker in blockers if not _is_withdrawn(blocker.version, blocker.dataset)
        ]
    return []


def _is_withdrawn(version: Version, dataset: str) -> bool:
    """Return whether the owner took a version off a dataset, which no approval may undo."""
    request = ConsentRequest(dataset=dataset, subject=f"sha256:{version.digest}")
    withdrawals = DeviceConsents(version.device.proplet).decisions().withdrawals
    return any(withdrawal.concerns(request) for withdrawal in withdrawals)


def find_offers(version: Version) -> tuple[TermsOffer, ...]:
    """Return the terms that an approval adds to each requested dataset that has own terms."""
    last = version.find_last_approved()
    terms = sorted(_read_binding_terms(version).items())
    offers = (
        _find_offer(version, last, entries)
        for dataset, entries in terms
        if not _is_withdrawn(version, dataset)
    )
    return tuple(filter(None, offers))


def _find_offer(
    version: Version, last: Version | None, entries: Sequence[DataAccessGrant]
) -> TermsOffer | None:
    """Return the last version's terms, or else the training terms, or else the strictest ones."""
    dataset, existing = entries[0].mount, tuple(e for e in entries if e.admits(version.digest))
    is_named = _sends(entry for entry in entries if version.digest in entry.images)
    earlier = tuple(e for e in entries if last and last.digest in e.images and not is_named)
    inherited = TermsOffer(dataset, last, earlier, existing) if earlier else None
    if _sends(earlier) or not _is_blocked(version, entries):
        return inherited
    if training := _select_usable_terms(entries):
        return TermsOffer(dataset, None, tuple(training), existing)
    request = ConsentRequest(dataset=dataset, subject=f"sha256:{version.digest}")
    try:
        planned = plan_consent(version.device.proplet, request)
    except UsageError:  # The blocker's command lets the owner choose the terms.
        return inherited
    # The last version's entries send nothing, but their limits must continue to bind.
    return TermsOffer(dataset, None, (*planned, *earlier), existing, is_copy=False)


def digest_offers(offers: Iterable[TermsOffer]) -> str:
    """Return a digest that changes with any of the offered terms."""
    terms = [
        [offer.source and offer.source.digest, *map(asdict, (*offer.grants, *offer.existing))]
        for offer in offers
    ]
    return hashlib.sha256(json.dumps(terms, default=sorted).encode()).hexdigest()


def accept_offers(version: Version, offers: Iterable[TermsOffer]) -> None:
    """Give a version the offered terms."""
    _copy(version, [grant for offer in offers for grant in offer.grants])


def copy_data_policy(version: Version) -> None:
    """Give a version the last approved version's entries, which open no new dataset to it."""
    if last := version.find_last_approved():
        grants = (g for g in read_rules(version.device.proplet.rules) if last.digest in g.images)
        _copy(version, [grant for grant in grants if not _is_withdrawn(version, grant.mount)])


def find_budgeted_datasets(version: Version) -> list[str]:
    """Return the datasets whose privacy budgets apply to a version."""
    terms = _read_binding_terms(version)
    return [dataset for dataset, entries in terms.items() if privacy_budgets_by_mount(entries)]


def find_restricted_datasets(version: Version) -> list[str]:
    """Return the datasets whose terms apply to a version, also under another name."""
    return list(_read_binding_terms(version))


def _copy(version: Version, grants: Sequence[DataAccessGrant]) -> None:
    copy_grants(version.device.proplet.rules, grants, [f"sha256:{version.digest}"])


def _read_binding_terms(version: Version) -> dict[str, list[DataAccessGrant]]:
    """Return the own terms of the requested datasets, and of those that share files with them.

    The default terms admit every approved project, so they never bind it.
    """
    proplet, terms = version.device.proplet, dict[str, list[DataAccessGrant]]()
    grants, names = read_rules(proplet.rules), set(version.record.datasets)
    try:
        mounts = find_mounts(proplet.data)
    except OSError:  # The proplet's user may be able to read a folder that this user cannot.
        mounts = dict[str, Path]()
    for dataset in version.record.datasets:
        names.update(find_binding_mounts(dataset, (grant.mount for grant in grants), mounts))
    for grant in grants:
        if grant.mount in names:
            terms.setdefault(grant.mount, []).append(grant)
    return {
        dataset: entries
        for dataset, entries in terms.items()
        if has_own_terms(entries, load_purposes())
    }


def _sends(entries: Iterable[DataAccessGrant]) -> bool:
    return any(entry.topics or entry.reports for entry in entries)


def _is_blocked(version: Version, entries: Sequence[DataAccessGrant]) -> bool:
    own = [entry for entry in entries if entry.admits(version.digest)]
    return not (own and (version.record.network or _sends(own)))


def _select_usable_terms(entries: Sequence[DataAccessGrant]) -> list[DataAccessGrant]:
    """Return the terms for training, unless they have `settings`, which a project may ignore."""
    own = select_training_terms(entries)
    is_usable = any(e.topics for e in own) and not any(e.settings_json for e in own)
    return own if is_usable else []


def is_covered_by_another_decision(version: Version) -> bool:
    """Return whether a version runs without its own approval, for example for a trusted signer."""
    return version.is_approved and version.digest not in version.device.decisions().approved


def _choose_fix(
    version: Version, entries: Sequence[DataAccessGrant], offer: TermsOffer | None
) -> tuple[str, tuple[str, ...]]:
    """Return the purpose and the words of the command that lets a version use a dataset."""
    image = f"sha256:{version.digest}"
    allow = ("roost", "data", "allow", "--dataset", entries[0].mount, "--image", image)
    is_covered = is_covered_by_another_decision(version)
    if offer is None or (is_covered and not offer.is_copy):
        purpose = "To let it train on the data"
        if any(entry.settings_json or entry.numbers for entry in entries):
            purpose += ", without the other programs' limits on columns and results"
        return purpose, (*allow, "--training", *_list_limit_flags(entries))
    words = ("roost", "program", "approve", version.digest[:SHORT_DIGITS])
    if is_covered:  # A separate approval would outlast the owner's trust.
        return f"To give it {offer.title}", (*words, "--training-terms")
    flags = approval.grant_flags if (approval := version.approval) else ()
    return f"To approve it with {offer.title}", (*words, *flags)


def _list_limit_flags(entries: Sequence[DataAccessGrant]) -> Iterator[str]:
    """Yield the flags that repeat the secure sums, partners and requesters of other programs."""
    if sum_of := max(entry.sum_of or 0 for entry in entries):
        yield from ("--sum-of", str(sum_of))
    for partner in sorted({partner for entry in entries for partner in entry.partners}):
        yield from ("--partner", partner)
    if lists := [set(entry.requesters) for entry in entries if entry.requesters is not None]:
        # Without a user whom all entries admit, the owner must name one.
        for user in sorted(set.intersection(*lists)) or ["<USER>"]:
            yield from ("--requester", user)
