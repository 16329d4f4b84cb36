"""The analyst's view of a delivery (PROJ-030, PROJ-031)."""

from typing import Any
from unittest.mock import Mock

import pytest
from roost.client.errors import UsageError
from roost.client.project_requests import plan_training_delivery
from roost.client.projects.approvals import ApprovalProgress
from roost.client.projects.packing import Project
from roost.client.requests.draft import QueryContext
from roost.client.state.read_model import ReadModel
from roost.client.tasks import Tasks
from roost.client.training_requests import parse_request, plan_request
from roost.dashboard.core.overview import build_overview
from roost.proplet.adapters.last_will import offline_presence
from roost.protocol.round.preparation import PreparationError
from roost.protocol.task.presence import Presence, image_reader_id
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.runtimes import DELIVERY_IMAGE, can_run_image

from tests.dashboard.messages import presence

DIGEST = "ab" * 32


def status(state: str, delivery: str = "new", digest: str = DIGEST) -> ProjectStatus:
    return ProjectStatus(
        name="study", digest=digest, state=state, message="no alpha", delivery=delivery
    )


def device(name: str, *projects: ProjectStatus, **fields: Any) -> Presence:
    fields = {"runtimes": ("projects",), "programs": (DIGEST,), "projects": projects, **fields}
    return Presence.decode(presence(name, **fields).payload)


def is_over(progress: ApprovalProgress) -> bool:
    return progress.quorum.is_wait_over(progress.states, "", waited_s=0, met_s=0, timeout_s=1)


def test_progress_names_each_device_that_is_not_ready() -> None:
    devices = [
        device("a"),
        device("b"),
        device("c", status("failed", "old")),
        device("d", runtimes=()),
    ]
    progress = ApprovalProgress(DIGEST, {item.proplet_id: item for item in devices}, 2)
    progress.update(device("a", status("ready")))
    progress.update(device("b", status("pending")))
    for text in ("1 of 2", "b: awaiting the owner's", "c: receiving", "d: cannot receive projects"):
        assert text in progress.describe()
    progress.update(device("c", status("failed")))
    assert "c: installation failed: no alpha" in progress.describe()
    assert not is_over(progress)
    progress.update(device("b", status("rejected")))
    with pytest.raises(PreparationError, match="too few devices can run"):
        is_over(progress)
    progress.update(device("b", status("ready")))
    assert is_over(progress)


def test_test_device_is_required_but_not_counted() -> None:
    for ready in ("a", "t"):
        progress = ApprovalProgress(DIGEST, {"a": device("a"), "t": device("t")}, 1, ["t"], ["t"])
        progress.update(device(ready, status("ready")))
        assert not is_over(progress)


def test_images_of_deliveries_and_projects() -> None:
    assert can_run_image(DELIVERY_IMAGE, ["projects"])
    assert not can_run_image(DELIVERY_IMAGE, ["program"])
    assert image_reader_id(f"program:{DIGEST}") == f"sha256:{DIGEST}"


def test_json_request_cannot_name_a_server_folder() -> None:
    """PROJ-032."""
    wire = Mock(**{"collect.return_value": [], "retained.return_value": None})
    named = {"project": ".", "participants": ["a"]}
    assert (
        plan_request(QueryContext(wire, 1, print), parse_request("round", named)).delivery is None
    )
    with pytest.raises(UsageError, match="not an image reference"):
        Tasks(None).submit({"image": "."})


def test_invalid_request_fails_before_any_review() -> None:
    request = parse_request("experiment", {"participants": ["a b"]})
    with pytest.raises(UsageError, match="participants"):
        plan_training_delivery(None, request, Project("."), None)


def test_dashboard_names_who_has_yet_to_approve() -> None:
    site, superseded = ReadModel(), status("pending", digest="0" * 64)
    for name, state in {"a": "pending", "b": "ready", "c": "pending", "d": "failed"}.items():
        site.apply(presence(name, projects=(superseded, status(state))), 0)
    alerts = build_overview(site, connected=True).needs_a_hand
    assert [(alert.what, alert.why) for alert in alerts if "study" in alert.what] == [
        ("d cannot install study abababababab", "no alpha"),
        ("Project study abababababab awaits approval", "Not yet approved on a, c."),
    ]


def test_delivery_does_not_change_the_last_will() -> None:
    """A new last will needs a new connection, which would interrupt transfers."""
    assert offline_presence(device("a", status("pending"))) == offline_presence(device("a"))
    assert b"no alpha" in offline_presence(device("a", status("failed"))).payload
