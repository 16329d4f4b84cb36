"""An in-memory index of the proplets' retained messages, from which pages are cut (TASK-271)."""

import heapq
from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import islice
from math import inf
from typing import Final

from roost.protocol.task.compatibility import takes_work
from roost.protocol.task.fleet import FleetEntry, FleetPage, FleetQuery, page_order
from roost.protocol.task.labels import OperatorLabels, merge_labels
from roost.protocol.task.presence import Presence, matches_labels

MAX_CHANGES: Final = 100_000
_MAX_VIEWS: Final = 16
_ENTRY_OVERHEAD_BYTES: Final = 200
_INDIVIDUAL_FIELDS: Final = {
    "proplet_id", "boot_id", "device_boot_id", "running", "serving", "labels", "budgets",
    "resources", "device_model", "os", "mount_tags", "projects",
}  # fmt: skip


@dataclass(slots=True)
class _Device:
    """One proplet's payloads, and the fields that queries filter by."""

    key: str
    presence: bytes = b""
    own_labels: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    is_available: bool = False
    profile: int = 0
    telemetry: bytes = b""
    telemetry_until: float = inf


class _View:
    """The sort keys of the proplets that match one filter, updated with every change."""

    def __init__(self, labels: Mapping[str, str], *, available: bool) -> None:
        self._labels, self._available = labels, available
        self.keys: list[str] = []
        self.by_profile: defaultdict[int, list[str]] = defaultdict(list)

    def _matches(self, device: _Device) -> bool:
        is_wanted = device.is_available or not self._available
        return is_wanted and matches_labels(self._labels, device.labels)

    def add(self, device: _Device) -> None:
        if self._matches(device):
            insort(self.keys, device.key)
            insort(self.by_profile[device.profile], device.key)

    def remove(self, device: _Device) -> None:
        if self._matches(device):
            for keys in (self.keys, self.by_profile[device.profile]):
                del keys[bisect_left(keys, device.key)]
            if not self.by_profile[device.profile]:
                del self.by_profile[device.profile]


class FleetIndex:
    """The latest presence and telemetry of each proplet. It is not thread-safe.

    Attributes:
        boot_id: The id under which changes are numbered.
        sequence: The number of the latest change.
        presences: The number of proplets that have a presence.
    """

    def __init__(self, boot_id: str) -> None:
        """Start without proplets."""
        self.boot_id, self.sequence, self.presences = boot_id, 0, 0
        self._devices: dict[str, _Device] = {}
        self._operator_labels: dict[str, Mapping[str, str]] = {}
        self._changes: list[str] = []
        self._all, self._available = _View({}, available=False), _View({}, available=True)
        self._labelled: dict[object, _View] = {}

    @property
    def ids(self) -> Mapping[str, object]:
        """A mapping whose keys are the ids of all listed proplets."""
        return self._devices

    def presence(self, proplet_id: str) -> bytes:
        """Return the payload of a proplet's presence, which is empty if it has none."""
        device = self._devices.get(proplet_id)
        return device.presence if device else b""

    def set_presence(self, presence: Presence, payload: bytes) -> None:
        """List a proplet with its latest presence."""
        id_ = presence.proplet_id
        before = self._devices.get(id_) or _Device(page_order(id_))
        if before.presence == payload:
            return
        common = presence.model_dump_json(exclude=_INDIVIDUAL_FIELDS)
        after = replace(
            before,
            presence=payload,
            own_labels=presence.effective_labels,
            is_available=takes_work(presence),
            profile=hash((common, *presence.budgets)),
        )
        self._change(id_, after)

    def set_labels(self, proplet_id: str, labels: Mapping[str, str]) -> None:
        """Replace a proplet's operator labels, whether or not it is listed."""
        self._operator_labels.pop(proplet_id, None)
        if labels:
            self._operator_labels[proplet_id] = labels
        if device := self._devices.get(proplet_id):
            self._change(proplet_id, replace(device))

    def set_absent(self, proplet_id: str) -> None:
        """List a known proplet that has no presence."""
        before = self._devices.get(proplet_id) or _Device(page_order(proplet_id))
        if before.presence or proplet_id not in self._devices:
            self._change(proplet_id, replace(before, presence=b"", is_available=False))

    def set_telemetry(self, proplet_id: str, payload: bytes, until: float = inf) -> None:
        """Store a listed proplet's telemetry until it expires at the broker."""
        if device := self._devices.get(proplet_id):
            device.telemetry, device.telemetry_until = payload, until

    def remove(self, proplet_id: str) -> None:
        """Stop listing a proplet."""
        if proplet_id in self._devices:
            self._change(proplet_id, None)

    def _change(self, proplet_id: str, after: _Device | None) -> None:
        before = self._devices.pop(proplet_id, None)
        if after:
            after.labels = merge_labels(after.own_labels, self._operator_labels.get(proplet_id, {}))
            self._devices[proplet_id] = after
        if _filtered_fields(before) != _filtered_fields(after):
            for view in (self._all, self._available, *self._labelled.values()):
                if before:
                    view.remove(before)
                if after:
                    view.add(after)
        self.presences += bool(after and after.presence) - bool(before and before.presence)
        self.sequence += 1
        self._changes.append(proplet_id)
        if len(self._changes) > 2 * MAX_CHANGES:
            del self._changes[:MAX_CHANGES]

    def page(self, query: FleetQuery, at: float, max_bytes: int) -> FleetPage:
        """Answer a query with at most `max_bytes` of payloads, and without the proplets' states."""
        page = FleetPage(query_id=query.query_id, boot_id=self.boot_id, sequence=self.sequence)
        if query.since is None:
            ids, total = self._select(query)
        elif 0 <= (total := self.sequence - query.since) <= len(self._changes):
            start = len(self._changes) - total
            ids = self._changes[start : start + query.limit + 1]
        else:
            return page.model_copy(update={"expired": True})
        entries = self._entries(ids[: query.limit], at if query.telemetry else inf, max_bytes)
        sequence = self.sequence if query.since is None else query.since + len(entries)
        more = len(entries) < len(ids)
        return page.model_copy(
            update={"entries": entries, "total": total, "more": more, "sequence": sequence}
        )

    def _select(self, query: FleetQuery) -> tuple[list[str], int]:
        """Return the ids of a page and the one after it, and the number of all matches."""
        if query.ids is not None:
            groups = [sorted(map(page_order, set(query.ids)))]
        else:
            view = self._view(query)
            groups = list(view.by_profile.values()) if query.per_profile else [view.keys]
        after = page_order(query.after) if query.after else ""
        tails, total = [], 0
        for keys in groups:
            end = min(len(keys), query.per_profile or len(keys))
            tails.append(map(keys.__getitem__, range(bisect_right(keys, after), end)))
            total += end
        return [_id_of(key) for key in islice(heapq.merge(*tails), query.limit + 1)], total

    def _view(self, query: FleetQuery) -> _View:
        """Return a filter's view. Only the first use of a label selector scans the fleet."""
        if not query.labels:
            return self._available if query.available else self._all
        name = (frozenset(query.labels.items()), query.available)
        view = self._labelled.pop(name, None)
        if view is None:
            view = _View(query.labels, available=query.available)
            for key in self._all.keys:
                view.add(self._devices[_id_of(key)])
        self._labelled[name] = view
        if len(self._labelled) > _MAX_VIEWS:
            del self._labelled[next(iter(self._labelled))]
        return view

    def _entries(self, ids: Iterable[str], at: float, max_bytes: int) -> tuple[FleetEntry, ...]:
        entries: list[FleetEntry] = []
        free_bytes = max_bytes
        for id_ in ids:
            device = self._devices.get(id_) or _Device("")
            telemetry = device.telemetry if at < device.telemetry_until else b""
            labels = self._operator_labels.get(id_)
            encoded = OperatorLabels(labels=dict(labels)).encode() if labels else b""
            size = len(device.presence) + len(telemetry) + len(encoded) + _ENTRY_OVERHEAD_BYTES
            free_bytes -= size
            if free_bytes < 0:
                return tuple(entries) or (FleetEntry(proplet_id=id_, oversized=True),)
            entries.append(
                FleetEntry(
                    proplet_id=id_,
                    presence=device.presence.decode() or None,
                    telemetry=telemetry.decode() or None,
                    labels=encoded.decode() or None,
                )
            )
        return tuple(entries)


def _filtered_fields(device: _Device | None) -> object:
    return device and (device.labels, device.is_available, device.profile)


def _id_of(key: str) -> str:
    return key.rpartition("\0")[2]
