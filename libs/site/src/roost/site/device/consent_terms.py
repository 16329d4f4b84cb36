"""The change to a dataset's terms when its owner approves a request (OWNER-042)."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import UsageError
from roost.client_wasm import AUC, STATISTICS, TRAINING, TREES_PURPOSE
from roost.proplet.core.data_grants import ANY, DataAccessGrant
from roost.proplet.core.effective_terms import ALL_TOPICS, has_own_terms, purpose_entry
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import edit_terms, image_name_in_rules, read_entries, read_rules
from roost.site.device.term_entries import (
    PER_DEVICE_MIN_CELL,
    Entries,
    drop_defaults,
    inherit_conditions,
    is_trees_grant,
    keep_defaults,
    purposes_of,
    raise_levels,
    remove_readers,
    with_settings,
)
from roost.site.device.tree_terms import add_trees
from roost.wire.purposes import Purpose

_THRESHOLDS: Final = ("min_count", "min_subset", "min_cell")


def grant_consent(proplet: LocalProplet, request: ConsentRequest) -> None:
    """Change a dataset's terms so that they allow a request. Repeating the call changes nothing.

    Raises:
        UsageError: If the terms exclude the request, or cannot be written.
    """
    edit_terms(proplet.rules, [request.dataset], lambda _, entries: add_consent(entries, request))


def plan_consent(proplet: LocalProplet, request: ConsentRequest) -> list[DataAccessGrant]:
    """Return the entries that `grant_consent` would add or change. It raises the same errors."""
    entries = read_entries(proplet.rules, request.dataset)
    return [entry for entry in drop_defaults(add_consent(entries, request)) if entry not in entries]


def add_consent(entries: Entries, request: ConsentRequest) -> list[DataAccessGrant]:
    """Return a dataset's entries after an approval, which never replaces the default terms.

    Raises:
        UsageError: If the terms exclude the request.
    """
    listed, is_own = drop_defaults(entries), has_own_terms(entries, load_purposes())
    if not request.is_purpose:
        changed = _add_image(listed, request, is_own=is_own)
    elif (purpose := load_purposes().get(request.subject)) is None:
        raise UsageError(f"this release has no purpose {request.subject!r}; upgrade Roost here")
    elif is_own:
        changed = _add_to_own_terms(listed, request, purpose)
    else:
        changed = _add_to_defaults(listed, request, purpose)
    return keep_defaults(request.dataset, entries, changed)


def remove_reader(proplet: LocalProplet, image: str) -> None:
    """Remove a project or program from every dataset's terms, without opening any dataset.

    Raises:
        UsageError: If the terms are invalid, or cannot be written.
    """
    reader = image.removeprefix("sha256:")
    if datasets := {entry.mount for entry in read_rules(proplet.rules) if reader in entry.images}:
        edit_terms(
            proplet.rules,
            sorted(datasets),
            lambda name, entries: keep_defaults(name, entries, remove_readers(entries, [reader])),
        )


def _sum_size(request: ConsentRequest) -> int | None:
    """Return the minimum size of a request's secure sums, or None if its results are unmasked."""
    size = request.sum_of or 0
    return min(size, MAX_SUM_DEVICES) if size >= MIN_SUM_DEVICES else None


def _add_image(entries: Entries, request: ConsentRequest, *, is_own: bool) -> Entries:
    image = image_name_in_rules(request.subject).removeprefix("sha256:")
    if served := load_purposes().served_by(image):
        # Its digest would stand for all of the guest's purposes, without their conditions.
        names = " or ".join(purpose.name for purpose in served)
        raise UsageError(f"{request.subject} is a built-in guest; the request must name {names}")
    earlier = [entry for entry in entries if image in entry.images]
    has_wildcard = any(ANY in entry.images for entry in entries)  # It cannot be combined with sums.
    size = None if has_wildcard else _sum_size(request)
    if earlier and not is_own:
        size = min(size or 0, max(entry.sum_of or 0 for entry in earlier)) or None
        entries = remove_readers(entries, [image])
    entry = DataAccessGrant(request.dataset, frozenset({image}), ALL_TOPICS, not size, size)
    if not is_own:
        return [*entries, entry]
    is_allowed = any(other.topics or other.reports for other in earlier)
    return entries if is_allowed else [*entries, _inherit(entry, entries)]


def _add_to_defaults(entries: Entries, request: ConsentRequest, purpose: Purpose) -> Entries:
    entries = raise_levels(entries, [purpose.name])
    earlier = [entry for entry in entries if purpose.name in purposes_of(entry)]
    others = [entry for entry in entries if entry not in earlier]
    entry = earlier[0] if earlier else purpose_entry(request.dataset, purpose)
    if purpose.name == TREES_PURPOSE and not earlier:
        entry = replace(entry, sum_of=MIN_SUM_DEVICES)
    if not _sum_size(request):
        entry = replace(entry, sum_of=None)
    if purpose.name == STATISTICS:
        entry = _loosen(entry, request.settings or {})
    if purpose.is_default and not earlier and entry == purpose_entry(request.dataset, purpose):
        return entries
    return [*others, entry, *earlier[1:]]


def _add_to_own_terms(entries: Entries, request: ConsentRequest, purpose: Purpose) -> Entries:
    name, entry = purpose.name, purpose_entry(request.dataset, purpose)
    if name == TREES_PURPOSE:
        earlier = [other for other in entries if is_trees_grant(other)]
        size = MIN_SUM_DEVICES if _sum_size(request) else None
        conditions = earlier[0] if earlier else _inherit(replace(entry, sum_of=size), entries)
        return add_trees(request.dataset, entries, conditions)
    entries = raise_levels(entries, [name])
    sending = [other for other in entries if other.topics]
    if not any(name in purposes_of(other) for other in sending):
        training = [other for other in sending if TRAINING in purposes_of(other)]
        # Other conditions would bind training too, because the two purposes have one guest.
        if name == AUC and training:
            entries.append(replace(training[0], images=entry.images))
        else:
            others = [*map(_without_usual_sum, entries)] if name == TRAINING else entries
            entries.append(_inherit(replace(entry, reports=False), others))
    if name != STATISTICS:
        return entries
    settings = request.settings or {}
    return [_loosen(e, settings) if STATISTICS in purposes_of(e) else e for e in entries]


def _without_usual_sum(entry: DataAccessGrant) -> DataAccessGrant:
    """Drop the sum that statistics and trees always have, which is no condition for training."""
    purposes = {*purposes_of(entry)}
    is_usual = entry.sum_of == MIN_SUM_DEVICES and not entry.partners
    is_analysis = bool(purposes) and purposes <= {STATISTICS, TREES_PURPOSE}
    return replace(entry, sum_of=None) if is_usual and is_analysis else entry


def _inherit(entry: DataAccessGrant, entries: Entries) -> DataAccessGrant:
    limited = inherit_conditions(entry, entries)
    if limited.requesters == ():
        raise UsageError(
            f"no user is in all lists of requesters of {entry.mount!r}, so an approval would allow "
            "nobody; allow the request with `roost data allow --requester` instead"
        )
    return limited


def _loosen(entry: DataAccessGrant, wanted: Mapping[str, Any]) -> DataAccessGrant:
    """Loosen an entry's settings for statistics. A request can never tighten a setting.

    Results per device come with the same `min_cell` as in `roost stats allow --per-device`.
    """
    settings = entry.settings or {}
    was_per_device = settings.get("per_device")
    for name, value in wanted.items():
        if name in _THRESHOLDS and type(value) is int and value >= 0:
            if isinstance(settings.get(name), int | float):
                settings[name] = min(settings[name], max(value, 1))
        elif name == "per_device" and value is True:
            settings[name] = True
        else:
            raise UsageError(
                f"an approval cannot set {name} to {value!r:.80}; use `roost stats allow` instead"
            )
    if settings.get("per_device") and not was_per_device:
        least = min(wanted.get(name, PER_DEVICE_MIN_CELL) for name in ("min_count", "min_cell"))
        if least > 1:  # A `min_cell` of 1 hides nothing, but would rule out quantiles.
            settings.setdefault("min_cell", min(least, PER_DEVICE_MIN_CELL))
    return entry if settings == (entry.settings or {}) else with_settings(entry, settings)
