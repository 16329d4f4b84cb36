"""A request for consent in plain words, for `roost program review` and the owner's page."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from roost.chassis.installed_purposes import load_purposes
from roost.cli.device.dataset_terms import describe_rules
from roost.client.errors import UsageError
from roost.proplet.adapters.owner_alerts import name_subject
from roost.proplet.core.data_grants import DataAccessGrant
from roost.protocol.task.consent import DIGEST_SCHEME, ConsentRequest
from roost.site.device.consent_requests import RequestGroup
from roost.site.device.consent_terms import plan_consent
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import read_terms
from roost.site.device.project_review import reveal
from roost.wire.purposes import Purpose

_ANYTHING: Final = (
    "anything that it computes from the data, including every row. Roost cannot check that"
)


@dataclass(frozen=True)
class RequestReview:
    """The owner's review of requests, before a decision. Show its text through `reveal`.

    Attributes:
        title: The purpose or the code.
        facts: The title and the value of each fact.
        terms: The rules that an approval adds, by dataset.
        problems: The reasons why a dataset's terms rule out an approval.
    """

    title: str
    facts: tuple[tuple[str, str], ...]
    terms: tuple[tuple[str, tuple[str, ...]], ...]
    problems: tuple[str, ...]

    def to_lines(self) -> list[str]:
        """Return the facts and the terms for a terminal."""
        lines = [f"  {title + ':':<14}{value}" for title, value in self.facts]
        for dataset, rules in self.terms:
            lines += ["", f"=== terms on {dataset}", *(f"- {rule}" for rule in rules)]
        return [*map(reveal, lines)]


def review_requests(group: RequestGroup) -> RequestReview:
    """Describe who asks for what, what would leave the device, and the terms of an approval."""
    plans, problems = dict[str, Sequence[DataAccessGrant]](), []
    for request in group.asked:
        try:
            plans[request.id] = plan_consent(group.device.proplet, request)
        except UsageError as error:
            problems.append(str(error))
    terms = tuple(
        (entries[0].mount, tuple(dict.fromkeys(describe_rules(entries))))
        for entries in plans.values()
        if entries
    )
    facts = tuple(dict.fromkeys(_list_facts(group, plans)))
    return RequestReview(name_requests(group), facts, terms, tuple(problems))


def name_requests(group: RequestGroup) -> str:
    """Return the purposes, projects or other code that the requests are for."""
    return ", ".join(dict.fromkeys(_name(group, request.subject) for request in group.asked))


def name_requesters(group: RequestGroup) -> str:
    """Return the users who sent the requests."""
    users = (user for request in group.requests for user in request.record.requesters)
    return ", ".join(dict.fromkeys(user or "an unidentified user" for user in users))


def name_datasets(group: RequestGroup) -> str:
    """Return the datasets that the requests are for."""
    return ", ".join(dict.fromkeys(request.dataset for request in group.asked))


def _name(group: RequestGroup, subject: str) -> str:
    digest = subject.removeprefix(DIGEST_SCHEME)
    projects = (f"the project {v}" for v in group.device.versions() if v.digest == digest)
    return next(projects, name_subject(subject))


def _list_facts(
    group: RequestGroup, plans: Mapping[str, Sequence[DataAccessGrant]]
) -> Iterator[tuple[str, str]]:
    first_at = min(request.record.at for request in group.requests)
    yield "Requested by", name_requesters(group)
    yield "Received", f"{datetime.fromtimestamp(first_at).astimezone():%Y-%m-%d %H:%M}"
    yield "Datasets", name_datasets(group)
    catalog = load_purposes()
    for request in group.asked:
        purpose = catalog.get(request.subject)
        if purpose:
            yield "Purpose", f"{purpose.title}, computed by Roost's own code"
        else:
            yield (
                "Code",
                f"{request.subject}, which you should approve only if you trust its author",
            )
        yield "Would send", purpose.leaves if purpose else _ANYTHING
        for condition in _list_loosened(group.device.proplet, request, plans.get(request.id, ())):
            yield "Loosens", condition
        if request.label:
            yield "Description", f"“{request.label}” (the requester's words, not verified)"


def _list_loosened(
    proplet: LocalProplet, request: ConsentRequest, planned: Sequence[DataAccessGrant]
) -> Iterator[str]:
    """Yield how the planned entries differ from the present conditions, or the purpose's own."""
    purpose = load_purposes().get(request.subject)
    grants = [g for g in read_terms(proplet, request.dataset).grants if g.serves(request.subject)]
    present: Sequence[DataAccessGrant | Purpose] = grants or [*filter(None, [purpose])]
    settings = {key: value for item in present for key, value in (item.settings or {}).items()}
    sum_of = max((item.sum_of or 0 for item in present), default=0)
    if sum_of and planned and not any(entry.sum_of for entry in planned):
        yield f"results need no secure sum, instead of one of at least {sum_of} devices"
    for entry in planned:
        for name, value in (entry.settings or {}).items():
            if name in (request.settings or {}) and value != settings.get(name):
                yield _describe_setting(name, value, settings.get(name))


def _describe_setting(name: str, value: object, present: object) -> str:
    instead = "" if present is None else f", instead of {json.dumps(present)}"
    if name == "min_count" and type(value) is int:
        return f"the smallest number of people in a result is {value}{instead}"
    if name == "min_subset" and type(value) is int:
        return f"the smallest number of this device's rows in an analysis is {value}{instead}"
    if name == "per_device" and value is True:
        return "this device's own results are shown, and not only the total of all devices"
    return f"the setting {name} is {json.dumps(value, ensure_ascii=False)}{instead}"
