"""Descriptions of a device owner's policy in plain words."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.chassis.installed_purposes import load_purposes
from roost.proplet.core.data_grants import (
    ANY,
    DataAccessGrant,
    PrivacyBudgetLimit,
    min_sum_size_by_program,
    privacy_budgets_by_mount,
)
from roost.proplet.core.effective_terms import DatasetTerms, TermsKind
from roost.protocol.task.owner_policy import ANY_PROGRAM, partner_name
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device.term_entries import is_statistics_grant, is_trees_grant
from roost.wire.notes import Note

_THRESHOLDS: Final = ("min_subset", "min_cell")
_STATISTICS_SETTINGS: Final = {
    "analyses": "only these analyses: {}",
    "columns": "only these columns: {}",
    "min_count": "no pooled result about fewer than {} people",
    "min_subset": "no selection or group of fewer than {} of this device's people",
    "min_cell": "no cell with fewer than {} of this device's people, unless it is empty",
}


def list_shown_grants(terms: DatasetTerms) -> list[DataAccessGrant]:
    """Return the grants in force with one image for each built-in guest, as a person sees them."""
    return [replace(grant, images=grant.images - grant.peers) for grant in terms.grants]


def list_readers(grant: DataAccessGrant) -> list[str]:
    """Return what a grant admits, by the names that `roost data withdraw` accepts."""
    if grant.purposes and ANY not in grant.images:
        return [name for name, _ in grant.purposes]
    return [format_image(image) for image in sorted(grant.images)]


def name_reader(reader: str) -> str:
    """Return a purpose's title in plain words, or else an image as the commands show it."""
    purpose = load_purposes().get(reader)
    return purpose.title if purpose else reader


def summarize_terms(terms: DatasetTerms) -> str:
    """Describe in one sentence which terms apply to a dataset."""
    if terms.kind is TermsKind.TRUSTED:
        return (
            f"this device trusts its site, so any program may read {terms.dataset!r} and send its "
            "content, until you set terms with `roost stats allow` or `roost data allow`"
        )
    readers = dict[str, None]()
    for grant in list_shown_grants(terms):
        condition = ""
        if terms.kind is TermsKind.DEFAULT and grant.sum_of:
            condition = f" in a secure sum of at least {grant.sum_of} devices"
            condition += f" about at least {grant.min_count} people" * ((grant.min_count or 0) > 1)
        readers |= dict.fromkeys(name_reader(name) + condition for name in list_readers(grant))
    if terms.kind is TermsKind.OWN:
        allowed = f"only {', '.join(readers)}" if readers else "no program"
        return f"{terms.dataset!r} has your own terms, which allow {allowed}"
    return (
        f"{terms.dataset!r} has the default terms, which allow {'; '.join(readers)}. Everything "
        "else waits for your approval"
    )


def describe_lost_access(before: DatasetTerms, after: DatasetTerms) -> str | None:
    """Describe what a dataset's first own terms no longer allow; None for any other change."""
    if before.kind is TermsKind.OWN or after.kind is not TermsKind.OWN:
        return None
    more = "`roost data allow` and `roost stats allow` add to them"
    if before.kind is TermsKind.TRUSTED:
        return (
            f"trust in the site no longer applies to {after.dataset!r}, so only what `roost data "
            f"policy` lists may read it; {more}"
        )
    lost = [name_reader(name) for name in before.purposes if name not in after.purposes]
    return (
        f"these terms replace the default terms of {after.dataset!r}, which also allowed "
        f"{', '.join((*lost, format_image(ANY_PROGRAM)))}; {more}"
    )


def describe_settings(grant: DataAccessGrant) -> str:
    """Describe the settings of an entry, which its programs enforce."""
    return "; ".join(list_setting_rules(grant, "the statistics guest"))


def list_setting_rules(grant: DataAccessGrant, guest: str) -> list[str]:
    """Describe an entry's settings one by one. `guest` is the words for the statistics guest."""
    settings = grant.settings or {}
    if is_trees_grant(grant):
        limits = {key: settings[key] for key in ("columns", "min_subset") if key in settings}
        rules = (_STATISTICS_SETTINGS[key].format(_format_value(limits[key])) for key in limits)
        return [f"{guest} computes histograms for boosted trees", *rules]
    if is_statistics_grant(grant):
        if grant.budget is not None:  # The guest adds noise instead of applying these thresholds.
            settings = {
                key: settings[key] for key in settings if key not in (*_THRESHOLDS, "min_count")
            }
        first, *others = _describe_statistics(settings)
        return [f"{guest} answers {first}", *others]
    programs = ", ".join(map(format_image, sorted(grant.images)))
    return [f"{programs} receives these settings and must enforce them: {json.dumps(settings)}"]


def describe_replaced_thresholds(grants: Sequence[DataAccessGrant], mount: str) -> Note | None:
    """Warn of a mount's statistics thresholds that its budget turns off; None if there are none."""
    entries = [grant for grant in grants if grant.mount == mount and is_statistics_grant(grant)]
    names = [name for name in _THRESHOLDS if any(name in (e.settings or {}) for e in entries)]
    if not names or mount not in privacy_budgets_by_mount(grants):
        return None
    return Note.warning(
        f"the privacy budget of {mount!r} turns off {' and '.join(names)}. Only noise "
        "protects small groups, so keep epsilon small"
    )


def describe_column_gap(grants: Sequence[DataAccessGrant], mount: str) -> Note | None:
    """Warn of programs that a mount's list of columns does not bind; None if there are none."""
    entries = [grant for grant in grants if grant.mount == mount]
    listing = [e for e in entries if is_statistics_grant(e) and "columns" in (e.settings or {})]
    others = {image for entry in entries for image in entry.images}
    others.difference_update(*(entry.images for entry in listing))
    if not (listing and others):
        return None
    return Note.warning(
        f"the allowed columns of {mount!r} apply only to statistics. Training and other "
        f"allowed programs ({', '.join(map(format_image, sorted(others)))}) can read every column. "
        "To withhold one, import the table again with `roost data import --leave-out COLUMN`"
    )


def _describe_statistics(settings: Mapping[str, Any]) -> Iterator[str]:
    if "analyses" not in settings:
        yield "any analysis"
    for name, value in settings.items():
        if name in _STATISTICS_SETTINGS:
            yield _STATISTICS_SETTINGS[name].format(_format_value(value))
        elif name != "per_device":
            yield f"nothing until the unknown setting {name!r} is removed"
    is_per_device = settings.get("per_device") is True
    yield f"{'also' if is_per_device else 'no'} results for this device alone"


def _format_value(value: object) -> object:
    return (", ".join(map(str, value)) or "none") if isinstance(value, list) else value


def describe_partners(partners: Sequence[str]) -> str:
    """Describe the rule that named partners impose."""
    names = ", ".join(sorted(set(map(partner_name, partners))))
    return f"every secure sum must include {names}, whose owners must name this device too"


def describe_requesters(names: Sequence[str] | None) -> str:
    """Describe who may request tasks; None means anyone."""
    if names is None:
        return "any analyst, administrator or operator of the server may ask"
    return f"only these users may ask: {', '.join(names) or 'none'}"


def programs_without_requesters(grants: Sequence[DataAccessGrant], mount: str) -> list[str]:
    """Return the programs that any user may run, although other programs have a list of users."""
    entries = [grant for grant in grants if grant.mount == mount]
    bound = {image for grant in entries if grant.requesters is not None for image in grant.images}
    exempt = {image for grant in entries for image in grant.images} - bound
    return sorted(exempt) if bound and ANY not in bound else []


def describe_requester_exemption(image: str, mount: str) -> str:
    """Describe a program that a mount's lists of requesters do not cover."""
    return (
        f"any user may run {format_image(image)} on {mount!r}, because a list of requesters covers "
        "only its own program"
    )


def describe_budget(limit: PrivacyBudgetLimit) -> str:
    """Describe a privacy budget."""
    return f"within a budget of epsilon {limit.epsilon:g} (delta {limit.delta:g}) for all tasks"


def describe_sum_rule(devices: int) -> str:
    """Describe the rule that `sum_of` imposes."""
    return f"leaves the device only in a secure sum of at least {devices} devices"


def exempt_programs(grants: Sequence[DataAccessGrant], mount: str) -> list[str]:
    """Return the programs that may publish unmasked output while others must use secure sums."""
    programs = min_sum_size_by_program(grants, mount)
    can_publish = {
        image for grant in grants if grant.topics or grant.reports for image in grant.images
    }
    if not any(programs.values()):
        return []
    return [image for image, size in programs.items() if not size and image in can_publish]


def describe_exemption(image: str, mount: str, proplet: str) -> str:
    """Describe a program that the secure sum rule of a mount does not cover."""
    return (
        f"{format_image(image)} is not restricted to secure sums: what it reads from {mount!r} can "
        f"leave {proplet} unmasked"
    )


def programs_without_partners(grants: Sequence[DataAccessGrant], mount: str) -> list[str]:
    """Return the programs whose sums need no partner, although other programs' sums do."""
    entries = [grant for grant in grants if grant.mount == mount]
    bound = {image for grant in entries if grant.partners for image in grant.images}
    summed = {image for grant in entries if grant.sum_of for image in grant.images}
    return sorted(summed - bound) if bound else []


def describe_partner_exemption(image: str, mount: str, proplet: str) -> str:
    """Describe a program that the named partners of a mount do not cover."""
    return (
        f"{format_image(image)} has no partners: the operator can isolate what it reads from "
        f"{mount!r} by summing {proplet} with devices of their own"
    )


def describe_sum_policy(
    grants: Sequence[DataAccessGrant], mount: str, proplet: str
) -> Iterator[str]:
    """Describe which programs are restricted to secure sums on a mount, and which are not."""
    for image in programs_without_partners(grants, mount):
        yield describe_partner_exemption(image, mount, proplet)
    restricted = {
        image: min_devices
        for image, min_devices in min_sum_size_by_program(grants, mount).items()
        if min_devices
    }
    exempt = exempt_programs(grants, mount)
    if not exempt:
        yield (
            f"{mount!r} of {proplet}: program output {describe_sum_rule(min(restricted.values()))}"
        )
        return
    for image in exempt:
        yield describe_exemption(image, mount, proplet)
    for image, min_devices in restricted.items():
        output = f"the output of {format_image(image)} for {mount!r} of {proplet}"
        yield f"{output} {describe_sum_rule(min_devices)}"


def format_image(image: str) -> str:
    """Return an allowed image as the commands show it."""
    if image == ANY:
        return "any"
    if image == ANY_PROGRAM:
        return "the programs and projects that you allowed"
    if served := load_purposes().served_by(image):
        return f"built-in {served[0].name}"
    return image if image.startswith(PROGRAM_SCHEME) else f"sha256:{image}"
