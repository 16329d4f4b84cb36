"""The text and JSON of `roost status` on a device."""

from collections.abc import Iterator
from dataclasses import asdict

from roost.proplet.adapters.owner_alerts import describe_consent_request, describe_request
from roost.site.device.device_status import DeviceStatus, describe_use


def to_fields(status: DeviceStatus) -> dict[str, object]:
    """Return a device's status as JSON fields."""
    requests = {"name", "requested_by", "datasets", "network", "gpu"}
    return {
        "proplet": status.name,
        "is_running": status.is_running,
        "waiting": [
            {"digest": version.digest, **version.record.model_dump(mode="json", include=requests)}
            for version in status.waiting
        ],
        "requests": [
            {"id": stored.id, "requested_by": stored.record.requesters}
            | stored.record.request.model_dump(mode="json", exclude={"v"})
            for group in status.requests
            for stored in group.requests
        ],
        "trusts_site": status.trust is not None,
        "blocked": [
            {"digest": b.version.digest, "name": b.version.record.name, "dataset": b.dataset}
            for b in status.blocked
        ],
        "running": [*map(asdict, status.running)],
        "last_used": [*map(asdict, status.last_used)],
        "budgets": [*map(asdict, status.budgets)],
        "problems": [*map(asdict, status.problems)],
        "alert_channels": status.alert_channels,
    }


def list_rows(status: DeviceStatus, option: str) -> Iterator[tuple[str, str]]:
    """Yield the label and text of each row. `option` selects the device in other commands."""
    waiting = [describe_request(version.digest, version.record) for version in status.waiting]
    waiting += [describe_consent_request(r.record) for g in status.requests for r in g.requests]
    if waiting:
        waiting.append(
            f"decide with `roost device page {option}` or `roost program review {option}`"
        )
    waiting += [f"{b.version} is approved, but {b.describe(option)}" for b in status.blocked]
    no_alerts = (
        f"none; to hear of waiting requests, run `roost device notify --alert-url URL {option}`"
    )
    sections = {
        "device": [f"{status.name}, {'running' if status.is_running else 'not running'}"],
        "trust": [f"{status.trust} To end that, run `roost device trust --off {option}`"]
        if status.trust
        else [],
        "waiting": waiting or ["nothing"],
        "running": [*map(describe_use, status.running)] or ["nothing"],
        "last used": [*map(describe_use, status.last_used)],
        "budgets": [*map(str, status.budgets)] or ["none set"],
        "alerts": [", ".join(status.alert_channels) or no_alerts],
        "problems": [*map(str, status.problems)] or ["none"],
    }
    for label, lines in sections.items():
        for number, line in enumerate(lines):
            yield "" if number else label, line
