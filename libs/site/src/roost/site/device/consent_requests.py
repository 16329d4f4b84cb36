"""Finding, approving and rejecting requests for consent, for commands and for the owner's page."""

from collections.abc import Sequence
from dataclasses import dataclass

from roost.client.errors import UsageError
from roost.proplet.runtimes.consent.inbox import format_ids
from roost.proplet.runtimes.consent.store import StoredRequest
from roost.protocol.task.consent import ConsentRequest, ConsentState
from roost.site.device.consent_decisions import DeviceConsents
from roost.site.device.consent_terms import grant_consent, plan_consent
from roost.site.device.consent_withdrawal import withdraw
from roost.site.device.decision_history import noting
from roost.site.device.project_approvals import DeviceProjects, parse_digest


@dataclass(frozen=True)
class RequestGroup:
    """Requests on one device that the owner reviews and answers together. There is at least one."""

    device: DeviceProjects
    requests: tuple[StoredRequest, ...]

    def __str__(self) -> str:
        """Return the abbreviated ids, as the owner's commands accept them."""
        return format_ids(self.requests)

    @property
    def ids(self) -> str:
        """The whole ids, separated by commas."""
        return ",".join(request.id for request in self.requests)

    @property
    def asked(self) -> tuple[ConsentRequest, ...]:
        """The consent that each of the requests asks for."""
        return tuple(request.record.request for request in self.requests)

    @property
    def state(self) -> ConsentState:
        """The state of the requests. If they differ, it is pending, or else that of the first."""
        states = [request.state for request in self.requests]
        return ConsentState.PENDING if ConsentState.PENDING in states else states[0]


def list_request_groups(device: DeviceProjects) -> list[RequestGroup]:
    """Return a device's requests, oldest first. Waiting ones for several datasets form a group."""
    groups = dict[object, list[StoredRequest]]()
    for stored in DeviceConsents(device.proplet).requests():
        record, key = stored.record, object()
        if stored.state is ConsentState.PENDING:
            # Another user's request must not be approved along with this one.
            key = record.request.model_copy(update={"dataset": ""}).id, frozenset(record.requesters)
        groups.setdefault(key, []).append(stored)
    return [RequestGroup(device, tuple(requests)) for requests in groups.values()]


def list_waiting_groups(devices: Sequence[DeviceProjects]) -> list[RequestGroup]:
    """Return the groups that wait for the owner's decision, oldest first on each device."""
    groups = (group for device in devices for group in list_request_groups(device))
    return [group for group in groups if group.state is ConsentState.PENDING]


def find_request_groups(devices: Sequence[DeviceProjects], wanted: str) -> list[RequestGroup]:
    """Return the requests with ids that are separated by commas, for each device that has any.

    Raises:
        UsageError: If only some of the ids are known, or an abbreviated id is ambiguous, counting
            the projects and everything that was reviewed earlier.
    """
    prefixes = [prefix for word in wanted.split(",") if (prefix := parse_digest(word))]
    if len(prefixes) <= wanted.count(","):
        return []
    stored = {device: DeviceConsents(device.proplet).requests() for device in devices}
    ids = {request.id for requests in stored.values() for request in requests}
    chosen = {key for key in ids if key.startswith(tuple(prefixes))}
    if not chosen:
        return []
    for device in devices:
        ids.update(device.decisions().reviewed, (version.digest for version in device.versions()))
    for prefix in prefixes:
        if len(matches := sorted(key for key in ids if key.startswith(prefix))) > 1:
            raise UsageError(f"{prefix} is ambiguous; specify one of {', '.join(matches)}")
        if not chosen.intersection(matches):
            raise UsageError(f"there is no request {prefix}; `roost program list` shows them all")
    found = {device: tuple(r for r in own if r.id in chosen) for device, own in stored.items()}
    return [RequestGroup(device, requests) for device, requests in found.items() if requests]


def find_reviewed_groups(devices: Sequence[DeviceProjects]) -> list[RequestGroup]:
    """Return each device's requests of its last review, unless the owner has refused them since."""
    groups = []
    for device in devices:
        consents = DeviceConsents(device.proplet)
        shown, refused = consents.decisions().shown, (ConsentState.REJECTED, ConsentState.WITHDRAWN)
        if device.find_last_reviewed(None) in shown:
            requests = tuple(r for r in consents.requests() if r.id in shown)
            if requests and all(request.state not in refused for request in requests):
                groups.append(RequestGroup(device, requests))
    return groups


def mark_reviewed(group: RequestGroup) -> None:
    """Record that the owner was shown the requests, which `approve` then selects by default."""
    DeviceConsents(group.device.proplet).mark_shown(group.requests)
    for request in group.requests:
        group.device.mark_reviewed(request.id)


def approve_requests(group: RequestGroup, *, note: str | None = None) -> None:
    """Add the requests to their datasets' terms, or none of them if the terms rule one out.

    Raises:
        UsageError: If a dataset's terms exclude its request, or a file cannot be written.
    """
    proplet = group.device.proplet
    for request in group.asked:
        plan_consent(proplet, request)
    with noting(note):
        for stored in group.requests:
            grant_consent(proplet, stored.record.request)
            DeviceConsents(proplet).record_answer(stored, ConsentState.APPROVED)


def reject_requests(group: RequestGroup, *, note: str | None = None) -> None:
    """Reject the waiting requests, and withdraw the purpose or image of the approved ones."""
    proplet = group.device.proplet
    with noting(note):
        for stored in group.requests:
            request = stored.record.request
            if stored.state is ConsentState.PENDING:
                DeviceConsents(proplet).record_answer(stored, ConsentState.REJECTED)
            elif stored.state is ConsentState.APPROVED:
                withdraw(proplet, request.dataset, [request.subject])
