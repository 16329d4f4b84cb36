"""A dataset's terms in plain words, arranged by the program that they admit."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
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
from roost.proplet.core.data_grants import ANY, DataAccessGrant, privacy_budgets_by_mount
from roost.wire.quantities import format_count

_EARLIER: Final = " of an earlier release"
_DIGEST: Final = re.compile(r"sha256:([0-9a-f]{64})")
_NO_TERMS: Final = (
    "this dataset has no terms, so any task can read it and send its content to the server. Set "
    "terms with `roost data allow` or `roost stats allow`"
)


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
    grants: Sequence[DataAccessGrant], dataset: str, proplet: str, projects: Mapping[str, str]
) -> DatasetTerms:
    """Describe a dataset's terms.

    Args:
        grants: All entries of the device's policy.
        dataset: The dataset's name.
        proplet: The device's name.
        projects: The names of the device's projects, by digest.
    """
    entries = [grant for grant in grants if grant.mount == dataset]
    if not entries:
        return DatasetTerms(None, (), (_NO_TERMS,))
    names, readers = _name_programs(projects), list[ReaderTerms]()
    for image in (image for entry in entries for image in sorted(entry.images)):
        rules = _describe_rules([entry for entry in entries if entry.admits(image)])
        name = names.get(image, f"the program {words.format_image(image)}")
        readers.append(ReaderTerms(name, tuple(dict.fromkeys(rules))))
    # An earlier release is not listed separately if the current one has the same rules.
    covered = {ReaderTerms(terms.reader + _EARLIER, terms.rules) for terms in readers}
    summary = f"{'only the following programs' if readers else 'no program'} may read it"
    if readers and (limit := privacy_budgets_by_mount(entries).get(dataset)):
        summary += f", {words.describe_budget(limit)}"
    gaps = filter(None, _find_gaps(entries, dataset, proplet))
    return DatasetTerms(
        summary,
        tuple(terms for terms in dict.fromkeys(readers) if terms not in covered),
        tuple(_DIGEST.sub(lambda found: names.get(found[1], found[0]), gap) for gap in gaps),
    )


def _name_programs(projects: Mapping[str, str]) -> dict[str, str]:
    return {
        **{digest: f"the project {name}" for digest, name in projects.items()},
        **dict.fromkeys(map(file_sha256, released_guests()), f"built-in training{_EARLIER}"),
        **dict.fromkeys(released_stats_guests(), f"built-in statistics{_EARLIER}"),
        guest_digest(): "built-in training",
        stats_guest_digest(): "built-in statistics",
        ANY: "any program",
    }


def _describe_rules(entries: Sequence[DataAccessGrant]) -> Iterator[str]:
    """Describe the combined effect of all entries that admit one program."""
    terms = CombinedTerms.of(entries)
    topics = dict.fromkeys(topic for entry in entries for topic in entry.topics)
    yield words.describe_requesters(terms.requesters)
    if not topics:
        yield "it may send no results"
    elif terms.sum_of:
        yield f"each result {words.describe_sum_rule(terms.sum_of)}"
    else:
        filters = ", ".join(f"`{topic}`" for topic in topics)
        yield f"it may send this device's own results, without a secure sum (topics: {filters})"
    if not terms.sum_of and any(entry.reports for entry in entries):
        yield "it may also send its printed text, progress and errors"
    if terms.partners:
        yield words.describe_partners(terms.partners)
    for entry in entries:
        if entry.numbers is not None:
            yield f"each result must consist of exactly {format_count(entry.numbers, 'number')}"
        if entry.settings is not None:
            yield from words.list_setting_rules(entry, "it")


def _find_gaps(
    entries: Sequence[DataAccessGrant], dataset: str, proplet: str
) -> Iterator[str | None]:
    yield words.describe_column_gap(entries, dataset)
    yield words.describe_requester_gap(entries, dataset)
    yield words.describe_replaced_thresholds(entries, dataset)
    for image in words.exempt_programs(entries, dataset):
        yield words.describe_exemption(image, dataset, proplet)
    for image in words.programs_without_partners(entries, dataset):
        yield words.describe_partner_exemption(image, dataset, proplet)
