"""A transient sum is deleted when the manager clears its request."""

import pytest
from roost.chassis.effects import Publish
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.sum_server.core.events import (
    KeysPublished,
    SumRequestCleared,
    TaskFinished,
    TotalDiscarded,
)

from tests.sums.devices import cached_keys, device_name

from .core_harness import SUM, CoreHarness


@pytest.mark.parametrize(
    ("transient", "inputs", "stays"), [(True, 3, False), (True, 2, True), (None, 3, True)]
)
def test_only_an_ended_transient_sum_is_deleted(transient, inputs, stays):
    """SUM-100."""
    core = CoreHarness(3)
    core.request_sum(transient=transient)
    for number in range(inputs):
        core.submit(number)
    decision = core.core.handle(SumRequestCleared(core.now, core.id), core.states)
    cleared = [e.topic for e in decision.effects if isinstance(e, Publish) and not e.payload]
    assert cleared == ([] if stays else [f"tasks/sums/{core.id}/{n}" for n in ("plan", "state")])
    deleted = {kind for (kind, _), state in decision.puts.items() if state is None}
    assert deleted == (set() if stays else {"sum"})
    assert bool(core.states.all("part")) is stays


def test_transient_sum_publishes_only_its_first_and_last_state():
    """SUM-100."""
    core = CoreHarness(3)
    core.request_sum(transient=True)
    for number in range(3):
        core.submit(number)
    assert [state.state for state in core.said] == ["collecting", "added"]


@pytest.mark.parametrize("transient", [True, False])
@pytest.mark.parametrize(("current", "at_least", "signs"), [(4, 4, 0), (3, 4, 4), (4, 3, 4)])
def test_committee_signs_unless_all_devices_are_required_and_current(
    current, at_least, signs, transient
):
    """A sum that can be verified later always keeps its signatures (SUM-019)."""
    core = CoreHarness(4)
    for number in range(current):
        keys = cached_keys(number)[1].model_copy(update={"skips_agreement": True})
        core.handle(KeysPublished(0.0, device_name(number), keys))
    core.request_sum(at_least, transient=transient)
    for number in range(4):
        core.submit(number)
    assert core.total == [4, 8]
    assert sum("/agree/" in getattr(effect, "topic", "") for effect in core.done) == (
        signs if transient else 4
    )


def following_up():
    """Return a core whose sum `next` continues the tasks of `SUM`, and lacks device 2's input."""
    core = CoreHarness(3)
    core.request_sum(transient=True)
    for number in range(3):
        core.submit(number)
    core.total = None
    core.request_sum(id_="next", transient=True, continues=SUM)
    core.submit(0)
    core.submit(1)
    return core


def test_discard_does_not_end_a_sum():
    """SUM-114: any analyst may publish a discard, whoever owns the sum."""
    core = following_up()
    core.handle(TotalDiscarded(core.now, core.id))
    core.submit(2)
    assert core.total == [3, 6]


@pytest.mark.parametrize(
    ("outcome", "reason"), [((False, ABANDON_SUM, True), "cancelled"), ((True,), "too_few_devices")]
)
def test_end_of_a_lingering_task_ends_its_latest_sum_which_stays_masked(outcome, reason):
    """SUM-114."""
    core = following_up()
    core.restart()
    core.handle(TaskFinished(core.now, f"{SUM}:{device_name(2)}", *outcome))
    core.submit(2)
    assert (core.total, core.last.reason) == (None, reason)


def test_unknown_sum_is_ignored():
    core = CoreHarness(3)
    assert not core.core.handle(SumRequestCleared(0.0, "other"), core.states).effects
