"""The polling helper, and the scale that it shares with pytest's time limits."""

import runpy
from itertools import count

import pytest

from tests.support import waiting
from tests.support.waiting import wait_until


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Give the helper a clock that advances only when it sleeps, and return the pauses."""
    slept: list[float] = []

    class Clock:
        sleep = slept.append
        monotonic = staticmethod(lambda: sum(slept))

    monkeypatch.setattr(waiting, "time", Clock)
    return slept


def test_first_accepted_result_is_returned(pauses: list[float]) -> None:
    assert wait_until(count().__next__, "the count is not zero") == 1
    assert wait_until(list, "the list is empty", accept=lambda seen: not seen) == []
    assert len(pauses) == 1


def test_pauses_grow_up_to_their_limit(pauses: list[float]) -> None:
    wait_until(lambda: len(pauses) == 20, "it has paused 20 times", max_pause_s=0.1)
    assert pauses == sorted(pauses)
    assert (pauses[0], pauses[-1]) == (0.01, 0.1)


def test_failure_names_the_condition_and_the_last_result(pauses: list[float]) -> None:
    with pytest.raises(AssertionError) as failure:
        wait_until(
            lambda: {"state": "queued"},
            "the task runs",
            accept=lambda task: task["state"] == "running",
            details=lambda: "the log",
            deadline_s=3,
        )
    assert str(failure.value) == (
        "timed out after 3 s waiting until the task runs; last seen: {'state': 'queued'}\nthe log"
    )
    assert sum(pauses) >= 3


def test_failure_quotes_a_probe_without_a_description(pauses: list[float]) -> None:
    def count_devices() -> int:
        return 0

    with pytest.raises(
        AssertionError, match=r"`def count_devices.*return 0` succeeds; last seen: 0"
    ):
        wait_until(count_devices, deadline_s=1)


def test_failed_assertion_in_a_probe_is_not_retried(pauses: list[float]) -> None:
    def probe() -> None:
        raise AssertionError("the broker exited")

    with pytest.raises(AssertionError, match=r"^the broker exited$"):
        wait_until(probe, "the broker listens")
    assert pauses == []


def test_environment_variable_scales_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TEST_TIMEOUT_SCALE", "2.5")
    assert runpy.run_path(waiting.__file__)["DEADLINE_S"] == 450


def test_pytest_limit_exceeds_the_deadline(request: pytest.FixtureRequest) -> None:
    """Otherwise pytest would interrupt a wait before the helper explains its failure."""
    if request.config.getoption("--timeout") is None:
        marker = request.node.get_closest_marker("timeout")
        limit_s = marker.args[0] if marker else float(request.config.getini("timeout"))
        assert limit_s > waiting.DEADLINE_S
