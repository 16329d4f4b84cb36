"""A dataset's terms in plain words, arranged by the program that they admit."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from roost.chassis.installed_purposes import load_purposes
from roost.cli.device import policy_descriptions as words
from roost.cli.device.combined_terms import CombinedTerms
from roost.client_wasm import STATISTICS, TRAINING, TREES_PURPOSE
from roost.proplet.adapters.data.mounts import find_binding_mounts, find_mounts
from roost.proplet.core.data_grants import (
    ANY,
    DataAccessGrant,
    GrantOrigin,
    privacy_budgets_by_mount,
)
from roost.proplet.core.effective_terms import TermsKind, effective_terms
from roost.protocol.task.projects import ProjectState
from roost.site.device.allowed_programs import describe_missing_sandbox
from roost.site.device.consent_withdrawal import Withdrawal, list_default_entries, list_kept_entries
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import TRAINING_TOPICS, read_entries, read_rules, read_terms
from roost.site.device.project_approvals import Version
from roost.site.device.project_decisions import describe_bypass
from roost.site.device.project_terms import TermsOffer
from roost.site.device.term_entries import drop_defaults
from roost.wire.notes import NoteLike
from roost.wire.quantities import format_count

_DIGEST: Final = re.compile(r"sha256:([0-9a-f]{64})")
_SUMMARIES: Final = {
    TermsKind.DEFAULT: "it has the default terms, so only the following programs may read it, and "
    "everything else waits for your approval",
    TermsKind.TRUSTED: "you trust the site, so any program may read it and send its content. If "
    "you withdraw a purpose or program, only the rest of the following may read it",
    TermsKind.OWN: "only the following programs may read it",
}
_NO_SANDBOX: Final = (
    "this device has no sandbox, so any project or program that you allow can read this dataset "
    "and send it anywhere, whatever its terms are"
)
_UNKNOWN_BYPASS: Final = "if it has network access or runs without a sandbox"


@dataclass(frozen=True)
class ReaderTerms:
    """A purpose or program that may read a dataset, and the rules that bind it.

    Attributes:
        reader: Its name in plain words.
        subject: Its name for a withdrawal.
        rules: The rules, in plain words.
    """

    reader: str
    subject: str
    rules: tuple[str, ...]


@dataclass(frozen=True)
class TermsDescription:
    """The terms of a dataset in plain words.

    Attributes:
        summary: The rule for the dataset as a whole.
        readers: The purposes and programs that may read the dataset.
        warnings: The gaps in the terms.
    """

    summary: str
    readers: tuple[ReaderTerms, ...]
    warnings: tuple[str, ...]


def describe_terms(
    proplet: LocalProplet, dataset: str, projects: Sequence[Version]
) -> TermsDescription:
    """Describe the terms in force on a dataset, given the device's projects."""
    kind = (terms := read_terms(proplet, dataset)).kind
    if kind is not TermsKind.OWN:  # Name each allowed program, so that it can be withdrawn.
        approvals = drop_defaults(read_entries(proplet.rules, dataset))
        defaults = list_default_entries(proplet, dataset, approvals)
        entries = [*defaults, *approvals, *list_kept_entries(proplet, dataset)]
        terms = effective_terms(entries, dataset, load_purposes())
    withdrawn = {version.digest for version in projects if version.state is ProjectState.REJECTED}
    grants = [replace(g, images=g.images - withdrawn) for g in words.list_shown_grants(terms)]
    guarded = (entry.mount for entry in read_rules(proplet.rules))
    others = find_binding_mounts(dataset, guarded, find_mounts(proplet.data))
    shared = [f"it shares files with {name}, so the terms of {name} apply too" for name in others]
    unsandboxed = [_NO_SANDBOX] if describe_missing_sandbox() else []
    names = {version.digest: f"the project {version}" for version in projects}
    bypasses: dict[str, str | None] = {purpose.guest: None for purpose in load_purposes()}
    for version in projects:
        cause = "this device has no sandbox" if unsandboxed else describe_bypass(version)
        bypasses[version.digest] = cause and f"because {cause}"
    readers = []
    for image, reader in _describe_readers(grants, names, kind):
        bypass = bypasses.get(image, _UNKNOWN_BYPASS)
        rules = (_describe_bypass(bypass), *reader.rules) if bypass else reader.rules
        readers.append(replace(reader, rules=() if kind is TermsKind.TRUSTED else rules))
    summary = _SUMMARIES[kind] if readers else "no program may read it"
    if readers and (limit := privacy_budgets_by_mount(grants).get(dataset)):
        summary += f", {words.describe_budget(limit)}"
    gaps = _find_gaps(grants, dataset, proplet.name) if kind is TermsKind.OWN else ()
    return TermsDescription(
        "; ".join((*shared, summary)),
        tuple(readers),
        tuple(
            _DIGEST.sub(lambda found: names.get(found[1], found[0]), str(gap))
            for gap in filter(None, (*unsandboxed, *gaps))
        ),
    )


def summarize_entries(entries: Sequence[DataAccessGrant], names: Mapping[str, str]) -> str:
    """Describe one dataset's entries in a paragraph, with `names` for the programs' digests."""
    terms = effective_terms(entries, entries[0].mount, load_purposes())
    grants = [g for g in words.list_shown_grants(terms) if g.origin is not GrantOrigin.DEFAULT]
    sentences = ["it has the default terms"] if terms.kind is TermsKind.DEFAULT else []
    for _, reader in _describe_readers(grants, names, terms.kind):
        sentences.append(f"{reader.reader} may read it: {'; '.join(reader.rules)}")
    sentences = sentences or ["no program may read it"]
    for limit in privacy_budgets_by_mount(entries).values():
        sentences.append(f"results must stay {words.describe_budget(limit)}")
    return " ".join(f"{text[0].upper()}{text[1:]}." for text in sentences)


def describe_withdrawal(withdrawal: Withdrawal) -> str:
    """Describe the result of a withdrawal."""
    readers = (r if load_purposes().get(r) else words.format_image(r) for r in withdrawal.readers)
    text = f"{', '.join(map(words.name_reader, readers))} may no longer read {withdrawal.dataset!r}"
    if withdrawal.replaced is TermsKind.TRUSTED:
        return f"{text}. The dataset now has its own terms, which your trust does not override"
    if withdrawal.replaced is TermsKind.DEFAULT:
        return f"{text}. The rest of the default terms are now the dataset's own terms"
    return text


def _describe_readers(
    grants: Sequence[DataAccessGrant], names: Mapping[str, str], kind: TermsKind
) -> Iterator[tuple[str, ReaderTerms]]:
    """Yield the image and the terms of each purpose and program that the grants admit."""
    images = {
        subject: image
        for grant in grants
        for image in sorted(grant.images)
        for subject in [name for name, _ in grant.purposes] or [words.format_image(image)]
    }
    for subject, image in images.items():
        binding = [grant for grant in grants if grant.admits(image)]
        if (purpose := load_purposes().get(subject)) is None:
            name = "any program" if image == ANY else names.get(image, f"the program {subject}")
            yield image, ReaderTerms(name, subject, tuple(dict.fromkeys(describe_rules(binding))))
            continue
        if subject == TREES_PURPOSE and kind is not TermsKind.OWN:  # The approval alone binds them.
            binding = [grant for grant in binding if grant.serves(TREES_PURPOSE)]
        own = [g if g.serves(subject) else replace(g, settings_json=None) for g in binding]
        rules = [f"what leaves: {purpose.leaves}", *describe_rules(own)]
        if subject == TREES_PURPOSE and any(grant.serves(STATISTICS) for grant in binding):
            rules.append("the columns and thresholds of statistics apply too")
        yield image, ReaderTerms(purpose.title, subject, tuple(dict.fromkeys(rules)))


def describe_offer(offer: TermsOffer, version: Version) -> list[str]:
    """Describe the rules that bind a version once it has the offered terms."""
    rules = list(describe_rules((*offer.grants, *offer.existing)))
    if limit := privacy_budgets_by_mount(offer.grants).get(offer.dataset):
        rules.append(f"it must train with differential privacy, {words.describe_budget(limit)}")
    if cause := describe_bypass(version):
        rules.insert(0, _describe_bypass(f"because {cause}"))
    return list(dict.fromkeys(rules))


def _describe_bypass(condition: str) -> str:
    limit_of_rules = "The following rules bind only what it passes to Roost"
    return f"{condition}, it can send the data anywhere. {limit_of_rules}"


def name_built_in_guests() -> dict[str, str]:
    """Return the names of the built-in guests of all releases, by digest."""
    names: dict[str, str] = {}
    for purpose in load_purposes():
        for digest in (purpose.guest, *purpose.released):
            names.setdefault(digest, f"built-in {purpose.name}")
    return names


def describe_rules(entries: Sequence[DataAccessGrant]) -> Iterator[str]:
    """Describe the combined effect of all entries that admit one program."""
    terms = CombinedTerms.of(entries)
    topics = dict.fromkeys(topic for entry in entries for topic in entry.topics)
    yield words.describe_requesters(terms.requesters)
    if not topics:
        yield "it may send no results"
    elif terms.sum_of:
        yield f"each result {words.describe_sum_rule(terms.sum_of)}"
    else:
        yield f"it may send {_describe_results(topics)}, without a secure sum"
    if not terms.sum_of and any(entry.reports for entry in entries):
        yield "it may also send its printed text, progress and errors"
    if terms.partners:
        yield words.describe_partners(terms.partners)
    for entry in entries:
        if entry.numbers is not None:
            yield f"each result must consist of exactly {format_count(entry.numbers, 'number')}"
        if entry.settings is not None:
            yield from words.list_setting_rules(entry, "it")


def _describe_results(topics: Collection[str]) -> str:
    if "#" in topics:
        return "this device's own results of any kind"
    if set(topics) in (set(TRAINING_TOPICS), set(load_purposes()[TRAINING].topics)):
        return "this device's own results of training (model updates, scores and table summaries)"
    filters = ", ".join(f"`{topic}`" for topic in topics)
    return f"this device's own results to the server's channels {filters}"


def _find_gaps(
    entries: Sequence[DataAccessGrant], dataset: str, proplet: str
) -> Iterator[NoteLike | None]:
    yield words.describe_column_gap(entries, dataset)
    for image in words.programs_without_requesters(entries, dataset):
        yield words.describe_requester_exemption(image, dataset)
    yield words.describe_replaced_thresholds(entries, dataset)
    for image in words.exempt_programs(entries, dataset):
        yield words.describe_exemption(image, dataset, proplet)
    for image in words.programs_without_partners(entries, dataset):
        yield words.describe_partner_exemption(image, dataset, proplet)
