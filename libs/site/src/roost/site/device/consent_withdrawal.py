"""Withdrawing an owner's consent to purposes and programs on one dataset (OWNER-043 ff.)."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import AUC, STATISTICS, TRAINING
from roost.proplet.adapters.data.kept_services import read_kept_services
from roost.proplet.core.data_grants import ANY, DataAccessGrant, GrantOrigin
from roost.proplet.core.data_guard import reader_name
from roost.proplet.core.effective_terms import TermsKind, has_own_terms, open_grant, purpose_entry
from roost.protocol.task.projects import SHORT_DIGITS
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device.allowed_programs import read_programs
from roost.site.device.consent_decisions import DeviceConsents, record_withdrawal
from roost.site.device.decision_history import noting
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import edit_terms, image_name_in_rules, read_entries, read_terms
from roost.site.device.project_approvals import DeviceProjects
from roost.site.device.site_trust import trusts_site
from roost.site.device.term_entries import (
    Entries,
    drop_defaults,
    keep_defaults,
    purposes_of,
    readers_named_by,
    remove_readers,
)
from roost.site.device.tree_terms import pass_limits_to_trees, select_statistics_terms


@dataclass(frozen=True)
class Withdrawal:
    """The result of a withdrawal.

    Attributes:
        dataset: The dataset's name.
        readers: What may no longer read it: purposes' names, digests, `program:NAME` or `*`.
        replaced: The kind of terms that own terms have replaced, or None if the kind is unchanged.
    """

    dataset: str
    readers: tuple[str, ...]
    replaced: TermsKind | None


def withdraw(
    proplet: LocalProplet,
    dataset: str,
    subjects: Sequence[str],
    *,
    note: str | None = None,
    will_trust: bool = False,
) -> Withdrawal:
    """Withdraw the consent to purposes or images. Repeating the call changes nothing.

    With `will_trust`, the withdrawal also holds once the owner trusts the site.

    Raises:
        UsageError: If the dataset or a subject is unknown, or the terms cannot be written.
    """
    require_id("dataset", dataset)
    if not ((proplet.data / dataset).is_dir() or read_entries(proplet.rules, dataset)):
        raise UsageError(f"{proplet.name} has no dataset {dataset!r}; see `roost data list`")
    readers = readers_named_by(_parse_subject(proplet, dataset, subject) for subject in subjects)
    if TRAINING in readers:
        readers.add(AUC)  # Otherwise the training guest could still read the dataset.
    is_trusting, kind = will_trust or trusts_site(proplet), read_terms(proplet, dataset).kind

    def plan(_dataset: str, entries: Entries) -> Entries:
        rest = remove_readers(drop_defaults(entries), readers)
        if has_own_terms(entries, load_purposes()):
            _reject_wildcard(dataset, rest)
            if STATISTICS in readers:
                rest = pass_limits_to_trees(rest, select_statistics_terms(entries))
            return keep_defaults(dataset, entries, rest)
        defaults = list_default_entries(proplet, dataset, rest)
        remaining = remove_readers(defaults, readers)
        # Only own terms end the access of a service that ran before the dataset had terms.
        is_kept = any(entry.images & readers for entry in list_kept_entries(proplet, dataset))
        if remaining == defaults and not (is_trusting or is_kept):
            return keep_defaults(dataset, entries, rest)
        return [*remaining, *rest] or [DataAccessGrant(dataset, frozenset(), ())]

    with noting(note):
        edit_terms(proplet.rules, [dataset], plan)
        for reader in sorted(readers):
            subject = reader if load_purposes().get(reader) else reader_name(reader)
            record_withdrawal(proplet, dataset, subject)
    is_replaced = read_terms(proplet, dataset).kind is not kind
    return Withdrawal(dataset, tuple(sorted(readers)), kind if is_replaced else None)


def preserve_withdrawals(proplet: LocalProplet) -> list[Withdrawal]:
    """Give own terms to the datasets on which trust in the site would undo a withdrawal.

    Raises:
        UsageError: If the terms cannot be read or written.
    """
    subjects = dict[str, list[str]]()
    for earlier in DeviceConsents(proplet).decisions().withdrawals:
        terms = read_terms(proplet, earlier.dataset)
        images = (reader_name(image) for grant in terms.grants for image in grant.images)
        is_in_force = earlier.subject not in (*terms.purposes, *images)
        if (
            is_in_force
            and terms.kind is TermsKind.DEFAULT
            and (proplet.data / terms.dataset).is_dir()
        ):
            subjects.setdefault(terms.dataset, []).append(earlier.subject)
    return [withdraw(proplet, name, subjects[name], will_trust=True) for name in subjects]


def list_default_entries(
    proplet: LocalProplet, dataset: str, approvals: Entries
) -> list[DataAccessGrant]:
    """Return entries that allow, by name, what the default terms allow beside some approvals.

    Raises:
        UsageError: If the device's programs or projects are unreadable.
    """
    approved = {name for entry in approvals for name in purposes_of(entry)}
    purposes = [p for p in load_purposes() if p.is_default and p.name not in approved]
    programs = [
        PROGRAM_SCHEME + name
        for file in proplet.programs
        for name, program in read_programs(file).items()
        if program.mounts is None or dataset in program.mounts
    ]
    programs += [
        version.digest
        for version in DeviceProjects(proplet).versions()
        if version.is_approved and dataset in version.record.datasets
    ]
    return [
        *(purpose_entry(dataset, purpose) for purpose in purposes),
        *(open_grant(dataset, image, GrantOrigin.OWNER) for image in dict.fromkeys(programs)),
    ]


def list_kept_entries(proplet: LocalProplet, dataset: str) -> list[DataAccessGrant]:
    """Return entries that describe the services which kept their access at an upgrade."""
    # Stored: 0.6.0
    images = {kept.image for kept in read_kept_services(proplet.state) if kept.dataset == dataset}
    return [
        open_grant(dataset, image, GrantOrigin.OWNER)
        for image in sorted(images)
        if not load_purposes().served_by(image)
    ]


def _parse_subject(proplet: LocalProplet, dataset: str, subject: str) -> str:
    if purpose := load_purposes().get(subject):
        return purpose.image
    start = subject.removeprefix("sha256:")
    if start != subject and len(start) >= SHORT_DIGITS:  # Displays abbreviate a digest.
        images = {image for entry in read_entries(proplet.rules, dataset) for image in entry.images}
        if len(named := [image for image in images if image.startswith(start)]) == 1:
            return named[0]
    try:
        return image_name_in_rules(subject).removeprefix("sha256:")
    except UsageError as error:
        names = ", ".join(purpose.name for purpose in load_purposes())
        raise UsageError(
            f"{subject!r:.100} is neither a purpose ({names}) nor a program: {error}. `roost data "
            f"policy` lists what may read the datasets of {proplet.name}"
        ) from error


def _reject_wildcard(dataset: str, entries: Collection[DataAccessGrant]) -> None:
    if any(ANY in entry.images for entry in entries):
        raise UsageError(
            f"nothing was withdrawn, because the terms of {dataset!r} allow any program; withdraw "
            "`any` too, and then allow the programs that you want by name"
        )
