"""Only an administrator may run the tasks of a rollout (AUDIT-012)."""

import pytest
from roost.manager.core.authorization import check_may_run
from roost.protocol.task.release import UPDATE
from roost.protocol.task.request import TaskRequest
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.refusal import RejectedError
from roost.wire.requester import Requester, RequesterRole

ANALYST = Requester(RequesterRole.ANALYST, "ada")


def request(task_id, image):
    return TaskRequest(task_id=task_id, image=image)


def test_an_analyst_runs_other_tasks():
    assert check_may_run(ANALYST, [request("count", "program:count")]) is None


@pytest.mark.parametrize(
    "task",
    [request("count", f"program:{UPDATE}"), request(f"{UPDATE}{DERIVED_SEPARATOR}1", "program:a")],
    ids=["program", "id"],
)
def test_a_rollout_needs_an_administrator(task):
    with pytest.raises(RejectedError, match="roll out a release"):
        check_may_run(ANALYST, [request("first", "program:count"), task])
    check_may_run(Requester(RequesterRole.ADMINISTRATOR, "adam"), [task])
