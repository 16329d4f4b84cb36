"""A dataset's terms in plain words, arranged by the program that they admit."""

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.transfer.blobs import file_sha256
from roost.cli.device import policy_descriptions as words
from roost.cli.device.combined_terms import CombinedTerms
from roost.client_wasm import (
    guest_digest,
    released_guests,
    released_stats_guests,
    stats_guest_digest,
)
from roost.proplet.adapters.data.mounts import find_binding_mounts
from roost.proplet.core.data_grants import ANY, DataAccessGrant, privacy_budgets_by_mount
from roost.site.device.allowed_programs import describe_missing_sandbox
from roost.site.device.mount_rules import TRAINING_TOPICS
from roost.site.device.project_approvals import Version
from roost.site.device.project_decisions import describe_bypass
from roost.site.device.project_terms import TermsOffer
from roost.wire.notes import NoteLike
from roost.wire.quantities import format_count

_EARLIER: Final = " of an earlier release"
_DIGEST: Final = re.compile(r"sha256:([0-9a-f]{64})")
_NO_TERMS: Final = (
    "this dataset has no terms, so any task can read it and send its content to the server. Set "
    "terms with `roost data allow` or `roost stats allow`"
)
_NO_SANDBOX: Final = (
    "this device has no sandbox, so any project or program that you allow can read this dataset "
    "and send it anywhere, whatever its terms are"
)
_UNKNOWN_BYPASS: Final = "if it has network access or runs without a sandbox"


@dataclass(frozen=True)
class ReaderTerms:
    """A program that may read a dataset, and the rules that bind it."""

    reader: str
    rules: tuple[str, ...]


@dataclass(frozen=True)
class DatasetTerms:
    """The terms of a dataset.

    Attributes:
        summary: The rule for the dataset as a whole; None if the dataset has no terms.
        readers: The programs that may read the dataset.
        warnings: The gaps in the terms.
    """

    summary: str | None
    readers: tuple[ReaderTerms, ...]
    warnings: tuple[str, ...]


def describe_terms(
    grants: Sequence[DataAccessGrant],
    dataset: str,
    proplet: str,
    projects: Sequence[Version],
    mounts: Mapping[str, Path],
) -> DatasetTerms:
    """Describe a dataset's terms.

    Args:
        grants: All entries of the device's policy.
        dataset: The dataset's name.
        proplet: The device's name.
        projects: The device's projects.
        mounts: The resolved folders of the device's datasets.
    """
    entries = [grant for grant in grants if grant.mount == dataset]
    others = find_binding_mounts(dataset, (grant.mount for grant in grants), mounts)
    shared = [f"it shares files with {other}, so the terms of {other} apply" for other in others]
    unsandboxed = [_NO_SANDBOX] if describe_missing_sandbox() else []
    if not entries:
        warnings = unsandboxed if shared else [_NO_TERMS]
        return DatasetTerms("; ".join(shared) or None, (), tuple(warnings))
    built_in, readers = name_built_in_guests(), list[ReaderTerms]()
    names = {**{v.digest: f"the project {v}" for v in projects}, **built_in, ANY: "any program"}
    bypasses: dict[str, str | None] = dict.fromkeys(built_in)
    for version in projects:
        cause = "this device has no sandbox" if unsandboxed else describe_bypass(version)
        bypasses[version.digest] = cause and f"because {cause}"
    for image in (image for entry in entries for image in sorted(entry.images)):
        rules = list(describe_rules([entry for entry in entries if entry.admits(image)]))
        if bypass := bypasses.get(image, _UNKNOWN_BYPASS):
            rules.insert(0, _describe_bypass(bypass))
        name = names.get(image, f"the program {words.format_image(image)}")
        readers.append(ReaderTerms(name, tuple(dict.fromkeys(rules))))
    summary = f"{'only the following programs' if readers else 'no program'} may read it"
    if readers and (limit := privacy_budgets_by_mount(entries).get(dataset)):
        summary += f", {words.describe_budget(limit)}"
    gaps = filter(None, (*unsandboxed, *_find_gaps(entries, dataset, proplet)))
    return DatasetTerms(
        "; ".join((*(f"{text} too" for text in shared), summary)),
        _merge_releases(readers),
        tuple(_DIGEST.sub(lambda found: names.get(found[1], found[0]), str(gap)) for gap in gaps),
    )


def summarize_entries(entries: Sequence[DataAccessGrant], names: Mapping[str, str]) -> str:
    """Describe one dataset's entries in a paragraph, with `names` for the programs' digests."""
    names, readers = {**names, ANY: "any program"}, list[ReaderTerms]()
    for image in (image for entry in entries for image in sorted(entry.images)):
        rules = describe_rules([entry for entry in entries if entry.admits(image)])
        name = names.get(image, f"the program {words.format_image(image)}")
        readers.append(ReaderTerms(name, tuple(dict.fromkeys(rules))))
    sentences = [f"{r.reader} may read it: {'; '.join(r.rules)}" for r in _merge_releases(readers)]
    sentences = sentences or ["no program may read it"]
    for limit in privacy_budgets_by_mount(entries).values():
        sentences.append(f"results must stay {words.describe_budget(limit)}")
    return " ".join(f"{text[0].upper()}{text[1:]}." for text in sentences)


# Stored: 0.5.0
def _merge_releases(readers: Sequence[ReaderTerms]) -> tuple[ReaderTerms, ...]:
    """Omit duplicates, and an earlier release's guest if the current one has the same rules."""
    covered = {ReaderTerms(terms.reader + _EARLIER, terms.rules) for terms in readers}
    return tuple(terms for terms in dict.fromkeys(readers) if terms not in covered)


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
    return {
        **dict.fromkeys(map(file_sha256, released_guests()), f"built-in training{_EARLIER}"),
        **dict.fromkeys(released_stats_guests(), f"built-in statistics{_EARLIER}"),
        guest_digest(): "built-in training",
        stats_guest_digest(): "built-in statistics",
    }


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
    if set(topics) == set(TRAINING_TOPICS):
        return "this device's own results of training (model updates, scores and table summaries)"
    filters = ", ".join(f"`{topic}`" for topic in topics)
    return f"this device's own results to the server's channels {filters}"


def _find_gaps(
    entries: Sequence[DataAccessGrant], dataset: str, proplet: str
) -> Iterator[NoteLike | None]:
    yield words.describe_column_gap(entries, dataset)
    yield words.describe_requester_gap(entries, dataset)
    yield words.describe_replaced_thresholds(entries, dataset)
    for image in words.exempt_programs(entries, dataset):
        yield words.describe_exemption(image, dataset, proplet)
    for image in words.programs_without_partners(entries, dataset):
        yield words.describe_partner_exemption(image, dataset, proplet)
