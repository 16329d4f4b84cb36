"""A fit that keeps its tasks for several sums."""

import pytest
from roost.coordinator.core.events import RoundStartsRejected
from roost.coordinator.core.round.fit.lingering import count_remaining_losses
from roost.coordinator.core.round.fit.state import FitRun
from roost.protocol.task.runtimes import FOLLOW_UPS
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fit_fleet import HYPERPARAMS, RUNTIMES, FitFleet

from .test_fits import EXPECTED_DIGEST, failure
from .test_resume import resume, stop


@pytest.fixture
def fleet(tmp_path):
    return FitFleet(folder=tmp_path, runtimes=(*RUNTIMES, FOLLOW_UPS))


def following_up(fleet, **fields):
    """Start a fit, run it until its first follow-up is requested, and return the continued id."""
    fleet.start_fit(timeout_s=300.0, **fields).run_sums(2)
    assert fleet.requests[-1].continues == fleet.requests[-2].sum_id
    return fleet.requests[-1].continues


def released(fleet):
    topics = fleet.topics("/discard")
    return [topic.split("/")[1] for topic in topics if not topic.startswith("tasks/sums/")]


def test_quick_sums_share_tasks_which_end_with_the_fit(fleet):
    """A quick sum's tasks run the later sums and are released at the end (FIT-050, FIT-051)."""
    host = following_up(fleet)
    assert fleet.finish() == EXPECTED_DIGEST
    first, second, *others = fleet.requests
    assert (first.linger_s, second.linger_s, second.continues) == (None, 5, None)
    assert {request.continues for request in others} == {host}
    assert (released(fleet), fleet.topics("/cancel")) == ([f"{host}:{name}" for name in "abc"], [])


@pytest.mark.parametrize("obstacle", ["device", "binding", "timeout", "unmasked"])
def test_each_sum_has_its_own_tasks_unless_everything_supports_follow_ups(tmp_path, obstacle):
    """An old device or binding, a short timeout or no masking prevents follow-ups (FIT-050)."""
    names = "ab" if obstacle == "unmasked" else "abc"
    fleet = FitFleet(folder=tmp_path, names=names, runtimes=(*RUNTIMES, FOLLOW_UPS))
    if obstacle == "device":
        fleet.bring_online("b", runtimes=RUNTIMES)
    fleet.handle(RoundStartsRejected(fleet.now, {}, lacks_follow_ups=obstacle == "binding"))
    fleet.start_fit(timeout_s=30.0 if obstacle == "timeout" else 300.0).finish()
    assert {(request.linger_s, request.continues) for request in fleet.requests} == {(None, None)}


def test_old_tasks_are_replaced_and_a_slow_sum_ends_lingering(fleet):
    """Tasks are released after 4 s, and new ones do not linger after a slow sum (FIT-051)."""
    host = following_up(fleet)
    for _ in range(3):
        fleet.advance_time(1.5)
        fleet.run_sums()
    assert (fleet.requests[-1].linger_s, fleet.requests[-1].continues) == (5, None)
    assert released(fleet) == [f"{host}:{name}" for name in "abc"]
    fleet.advance_time(2.5)
    assert fleet.run_sums().requests[-1].linger_s is None
    assert fleet.finish() == EXPECTED_DIGEST


def test_task_that_has_ended_gets_no_follow_up(fleet):
    host = following_up(fleet)
    results = fleet.run_tasks()
    fleet.report("b", TaskStatus.SUCCEEDED, sum_id=host)
    fleet.deliver(*results.popitem())
    assert fleet.requests[-1].continues is None


def test_follow_up_is_retried_without_its_timeout_when_a_task_ends(fleet):
    """If one lingering task ends, the rest are cancelled and new tasks run the sum (FIT-052)."""
    host = following_up(fleet)
    fleet.report("b", TaskStatus.SUCCEEDED, sum_id=host)
    assert fleet.topics("/cancel") == [f"tasks/{host}:{name}/cancel" for name in "ac"]
    fleet.advance_time(2.5)
    assert fleet.requests[-1].continues is None
    assert fleet.finish() == EXPECTED_DIGEST


def test_rejected_follow_up_ends_lingering(fleet):
    """After the manager rejects a follow-up, the fit finishes with new tasks per sum (FIT-052)."""
    following_up(fleet)
    sent, digest = len(fleet.requests), fleet.states.get("fit_sum", "e:0001").sha256
    fleet.handle(RoundStartsRejected(fleet.now, {digest: "no"}))
    fleet.advance_time(5.5)
    assert fleet.finish() == EXPECTED_DIGEST
    assert {request.linger_s for request in fleet.requests[sent:]} == {None}


def test_tasks_do_not_linger_while_a_device_is_draining(fleet):
    """One draining device gives the next sum tasks that end with that sum (FIT-050)."""
    following_up(fleet)
    fleet.bring_online("b", runtimes=fleet.runtimes, draining=True)
    assert fleet.run_sums().requests[-1].linger_s is None


def test_completed_follow_ups_do_not_cancel_out_lost_ones(fleet):
    """Three lost follow-ups end lingering, even with successes between them (FIT-052).

    Successes do not reset the count, because the same level may be too slow in every tree.
    """
    following_up(fleet, hyperparams={**HYPERPARAMS, "trees": 12})
    while not fleet.round("e:0001").status.final:
        if all(request.continues for request in fleet.requests[-2:]):
            fleet.advance_time(9)
        fleet.run_sums()
    assert len(fleet.requests) - fleet.experiment("e").fit.sums == 3


@pytest.mark.parametrize(("attempts", "remaining"), [(99, 3), (100, 2)])
def test_one_loss_is_forgiven_per_hundred_sums(attempts, remaining):
    """The count of lost follow-ups drops by one at the hundredth sum, not before (FIT-052)."""
    assert (
        count_remaining_losses(FitRun((), 0.0, attempts=attempts, lost_follow_ups=3)) == remaining
    )


def test_lost_follow_ups_are_retried_and_then_given_up_without_failing(fleet):
    """After three lost follow-ups, the fit finishes without any more (FIT-052, SUM-113)."""
    following_up(fleet, hyperparams={**HYPERPARAMS, "trees": 5})
    lost = []
    while not fleet.round("e:0001").status.final:
        if fleet.requests[-1].continues:
            lost.append(fleet.sum_id)
            fleet.advance_time(9)
            assert (fleet.requests[-1].timeout_s, fleet.requests[-1].linger_s) == (300, None)
        fleet.run_sums()
    assert len(lost) == len(fleet.requests) - fleet.experiment("e").fit.sums == 3
    for action in ("resend", "discard"):
        assert {f"tasks/sums/{id_}/{action}" for id_ in lost} <= {*fleet.topics(action)}


def test_total_of_a_follow_up_that_a_restart_lost_is_not_summed_again(fleet):
    """After a restart, the total is requested again instead of a new sum (FIT-011, FIT-052)."""
    following_up(fleet)
    sum_id, results = fleet.sum_id, fleet.run_tasks()
    fleet.restart()
    fleet.advance_time(40)
    fleet.reconnect()
    fleet.advance_time(1)
    assert f"tasks/sums/{sum_id}/resend" in fleet.topics("/resend")
    fleet.deliver(*results.popitem())
    assert fleet.finish() == EXPECTED_DIGEST
    assert len(fleet.requests) == fleet.experiment("e").fit.sums


def test_repeated_total_of_the_continued_sum_is_not_taken_for_a_follow_ups(fleet):
    host = following_up(fleet)
    sum_id, (_, total) = fleet.sum_id, fleet.run_tasks().popitem()
    fleet.deliver(f"fl/fits/{host}/total", total)
    assert fleet.sum_id == sum_id


def test_refusal_of_a_follow_up_fails_the_fit_and_cancels_the_other_tasks(fleet):
    """An owner's refusal in a lingering task ends the fit and names the device (FIT-015)."""
    host = following_up(fleet)
    fleet.report("b", TaskStatus.FAILED, "data_refused", sum_id=host)
    assert "b refused" in failure(fleet)
    assert fleet.topics("/cancel") == [f"tasks/{host}:{name}/cancel" for name in "ac"]


def test_fit_that_was_stopped_in_a_follow_up_resumes_with_new_tasks(fleet):
    """A resumed fit does not reuse the lingering tasks, and gives the same model (FIT-018)."""
    following_up(fleet)
    stop(fleet, now=True)
    resume(fleet)
    fleet.advance_time(10)
    assert (fleet.requests[-1].continues, released(fleet)) == (None, [])
    assert fleet.finish("e:0002") == EXPECTED_DIGEST
