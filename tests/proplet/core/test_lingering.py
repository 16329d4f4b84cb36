"""The core's part in follow-up runs: ending them, and reporting what became of them."""

import pytest
from roost.agent.events import GuestEnded, OutputsSent
from roost.proplet.core.effects import EndLingering
from roost.proplet.core.events import DrainRequested, FollowUpIgnored
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.secure_sum.sums import PrivateSum

from .test_core import DONE, PLAIN, of, published, start, world
from .test_draining import noted

OUTPUT = TaskOutput(file="f", topic="to", sum=PrivateSum(id="s"))
START = start("t", spec=PLAIN.model_copy(update={"outputs": (OUTPUT,), "linger_s": 5.0}))
RAN = GuestEnded(1.5, "t", 1, DONE)


@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize(
    ("slots", "event", "ends"),
    [(2, DrainRequested(1.5, drain=True), True), (1, start("u"), True), (2, start("u"), False)],
)
def test_drain_or_a_waiting_task_ends_lingering(slots, event, ends, is_early):
    """SUM-115."""
    proplet = world(slots)
    proplet.do(START)
    first, second = (event, RAN) if is_early else (RAN, event)
    assert not of(proplet.do(first), EndLingering)
    assert of(proplet.do(second), EndLingering) == [EndLingering("t", 1)] * ends


def test_failed_follow_up_is_reported_with_its_own_details():
    """SUM-111."""
    proplet = world()
    proplet.do(START)
    proplet.do(RAN)
    failure = AttemptOutcome(FailureReason.EXIT_CODE, "it failed", 1, "tenth run")
    decision = proplet.do(OutputsSent(2.0, "t", 1, refused=failure, has_lingered=True))
    report = published(decision, "/report")[-1]
    assert (report["exit_code"], report["stderr_tail"]) == (1, "tenth run")


def test_dropped_follow_up_is_logged_and_counted():
    """SUM-115."""
    decision = world().do(FollowUpIgnored(1.0, "t", "s:p1", "full"))
    assert noted(decision) == [("follow_up.ignored", "full")]
