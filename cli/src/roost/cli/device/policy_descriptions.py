"""Descriptions of a device owner's policy in plain words."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from roost.proplet.core.data_grants import (
    ANY,
    DataAccessGrant,
    PrivacyBudgetLimit,
    min_sum_size_by_program,
    privacy_budgets_by_mount,
)
from roost.protocol.round.model_types.tree_terms import only_allows_trees
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.notes import Note

STATISTICS_TOPICS: Final = "stats/#"
_THRESHOLDS: Final = ("min_subset", "min_cell")
_STATISTICS_SETTINGS: Final = {
    "analyses": "only these analyses: {}",
    "columns": "only these columns: {}",
    "min_subset": "no selection or group of fewer than {} of this device's people",
    "min_cell": "no cell with fewer than {} of this device's people, unless it is empty",
}


def is_statistics_grant(grant: DataAccessGrant) -> bool:
    """Return whether an entry has the form that `roost stats allow` writes."""
    return grant.settings is not None and grant.topics == (STATISTICS_TOPICS,)


def is_trees_grant(grant: DataAccessGrant) -> bool:
    """Return whether an entry has the form that `roost data allow --trees` writes."""
    return only_allows_trees(grant.settings) and not is_statistics_grant(grant)


def describe_settings(grant: DataAccessGrant) -> str:
    """Describe the settings of an entry, which its programs enforce."""
    return "; ".join(list_setting_rules(grant, "the statistics guest"))


def list_setting_rules(grant: DataAccessGrant, guest: str) -> list[str]:
    """Describe an entry's settings one by one. `guest` is the words for the statistics guest."""
    settings = grant.settings or {}
    if is_trees_grant(grant):
        return [f"{guest} computes histograms for boosted trees"]
    if is_statistics_grant(grant):
        if grant.budget is not None:  # The guest adds noise instead of applying these thresholds.
            settings = {key: settings[key] for key in settings if key not in _THRESHOLDS}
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
            shown = (", ".join(map(str, value)) or "none") if isinstance(value, list) else value
            yield _STATISTICS_SETTINGS[name].format(shown)
        elif name != "per_device":
            yield f"nothing until the unknown setting {name!r} is removed"
    is_per_device = settings.get("per_device") is True
    yield f"{'also' if is_per_device else 'no'} results for this device alone"


def describe_partners(partners: Sequence[str]) -> str:
    """Describe the rule that named partners impose."""
    names = ", ".join(sorted(set(map(partner_name, partners))))
    return f"every secure sum must include {names}, whose owners must name this device too"


def describe_requesters(names: Sequence[str] | None) -> str:
    """Describe who may request tasks; None means anyone."""
    if names is None:
        return "any analyst, administrator or operator of the server may ask"
    return f"only these users may ask: {', '.join(names) or 'none'}"


def describe_requester_gap(grants: Sequence[DataAccessGrant], mount: str) -> Note | None:
    """Describe the programs that a mount's lists of requesters do not cover; None if no gap."""
    entries = [grant for grant in grants if grant.mount == mount]
    bound = {image for grant in entries if grant.requesters is not None for image in grant.images}
    exempt = sorted({image for grant in entries for image in grant.images} - bound)
    if not (bound and exempt) or ANY in bound:
        return None
    users = sorted({f'"{user}"' for grant in entries for user in grant.requesters or ()})
    return Note.warning(
        f"any user may run {', '.join(map(format_image, exempt))} on {mount!r}, because "
        "a list of requesters covers only its own entry. To restrict a program, add "
        f"`requesters = [{', '.join(users)}]` to its entry"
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
    return [
        format_image(image)
        for image, min_devices in programs.items()
        if not min_devices and image in can_publish
    ]


def describe_exemption(image: str, mount: str, proplet: str) -> str:
    """Describe a program that the secure sum rule of a mount does not cover."""
    return (
        f"{image} is not restricted to secure sums: what it reads from {mount!r} can leave "
        f"{proplet} unmasked"
    )


def programs_without_partners(grants: Sequence[DataAccessGrant], mount: str) -> list[str]:
    """Return the programs whose sums need no partner, although other programs' sums do."""
    entries = [grant for grant in grants if grant.mount == mount]
    bound = {image for grant in entries if grant.partners for image in grant.images}
    summed = {image for grant in entries if grant.sum_of for image in grant.images}
    return list(map(format_image, sorted(summed - bound))) if bound else []


def describe_partner_exemption(image: str, mount: str, proplet: str) -> str:
    """Describe a program that the named partners of a mount do not cover."""
    return (
        f"{image} has no partners: the operator can isolate what it reads from {mount!r} by "
        f"summing {proplet} with devices of their own"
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
    return image if image.startswith(PROGRAM_SCHEME) else f"sha256:{image}"
