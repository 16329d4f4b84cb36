"""The part of `roost program review|approve|remove|list` that handles requests for consent."""

from collections.abc import Sequence

from roost.cli.device.consent_review import (
    name_datasets,
    name_requesters,
    name_requests,
    review_requests,
)
from roost.cli.options import CommandContext
from roost.proplet.adapters.owner_alerts import describe_consent_request
from roost.protocol.task.consent import ConsentState
from roost.site.device import consent_requests
from roost.site.device.consent_requests import RequestGroup
from roost.site.device.device_status import folder_option
from roost.site.device.project_approvals import DeviceProjects
from roost.site.device.project_review import reveal


def review(call: CommandContext, groups: Sequence[RequestGroup]) -> None:
    """Print each device's requests, and the commands that answer them."""
    for group in groups:
        shown, name = review_requests(group), group.device.proplet.name
        lines = [reveal(f"Request {group} on {name}: {shown.title} ({group.state})")]
        lines += shown.to_lines()
        call.out.result({**_to_fields(group, group.state), "review": lines}, "\n".join(lines))
        consent_requests.mark_reviewed(group)
        for problem in shown.problems:
            call.out.warn(problem)
        target = f"{group} {folder_option(group.device.proplet)}{call.target_flags}"
        approval = "" if shown.problems else f"`roost program approve {target}`, or "
        call.out.note(f"\nRun {approval}`roost program remove {target}`.")


def approve(call: CommandContext, groups: Sequence[RequestGroup]) -> None:
    """Approve requests, and print what that allows, because the owner may have seen no review."""
    for group in groups:
        shown, name = review_requests(group), group.device.proplet.name
        consent_requests.approve_requests(group)
        call.out.note("\n".join(shown.to_lines()) + "\n")
        call.out.result(
            _to_fields(group, ConsentState.APPROVED),
            reveal(f"{name_datasets(group)} on {name} may now be used for {shown.title}"),
        )


def reject(call: CommandContext, groups: Sequence[RequestGroup]) -> None:
    """Reject waiting requests, and withdraw approved ones."""
    for group in groups:
        consent_requests.reject_requests(group)
        is_refusal = group.state in (ConsentState.PENDING, ConsentState.REJECTED)
        name, title = group.device.proplet.name, name_requests(group)
        call.out.result(
            _to_fields(group, ConsentState.REJECTED if is_refusal else ConsentState.WITHDRAWN),
            f"request {group} is rejected on {name}"
            if is_refusal
            else reveal(f"{name_datasets(group)} on {name} may no longer be used for {title}"),
        )


def note_waiting(
    call: CommandContext,
    title: str,
    devices: Sequence[DeviceProjects],
    shown: Sequence[RequestGroup] = (),
) -> None:
    """List the requests that wait for the owner, except those that were just shown."""
    known = {request.id for group in shown for request in group.requests}
    waiting = [r for group in consent_requests.list_waiting_groups(devices) for r in group.requests]
    if texts := [describe_consent_request(r.record) for r in waiting if r.id not in known]:
        call.out.note(f"{title}: {'; '.join(dict.fromkeys(texts))}")


def list_rows(call: CommandContext, devices: Sequence[DeviceProjects]) -> list[dict[str, object]]:
    """Return one table row for each group of stored requests."""
    return [
        {
            "request": group.ids if call.out.as_json else str(group),
            "for": name_requests(group),
            "datasets": name_datasets(group),
            "proplet": device.proplet.name,
            "state": group.state.value,
            "requested_by": name_requesters(group),
        }
        for device in devices
        for group in consent_requests.list_request_groups(device)
    ]


def _to_fields(group: RequestGroup, state: ConsentState) -> dict[str, object]:
    return {
        "request": group.ids,
        "proplet": group.device.proplet.name,
        "state": state.value,
        "asks": [request.model_dump(mode="json", exclude={"v"}) for request in group.asked],
    }
