"""Client sampling from more devices than a round can have (RULE-017)."""

from unittest.mock import Mock

import pytest
from roost.coordinator.core.planning import candidate_pool

from tests.coordinator.fleet import Fleet

DEVICE_NAMES = [f"d{number}" for number in range(200)]


@pytest.fixture(autouse=True)
def _lower_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(candidate_pool, "MAX_PARTICIPANTS", 8)


@pytest.mark.parametrize(("choose", "checks"), [("random", 4), ("fair", 8)])
def test_a_round_checks_only_its_candidates(
    monkeypatch: pytest.MonkeyPatch, choose: str, checks: int
) -> None:
    check = Mock(return_value=None)
    monkeypatch.setattr(candidate_pool, "find_unready_reason", check)
    fleet = Fleet().connect_and_sync(*DEVICE_NAMES)
    fleet.start_experiment(participants_per_round=4, k_of_n=4, choose=choose)
    assert check.call_count == checks
    fleet.train("e:0001")
    first, second = (start.participants for start in fleet.starts.values())
    assert len(first) == len(second) == 4
    assert first != second


def test_the_few_ready_devices_are_found() -> None:
    fleet = Fleet().connect_and_sync(*DEVICE_NAMES)
    fleet.take_offline(*DEVICE_NAMES[3:])
    fleet.start_experiment(participants_per_round=4, k_of_n=4)
    assert fleet.invited_names("e:0001") == "d0d1d2"


def test_the_sample_does_not_depend_on_the_order_of_arrival() -> None:
    fleets = [
        Fleet().connect_and_sync(*DEVICE_NAMES),
        Fleet().connect_and_sync(*reversed(DEVICE_NAMES)),
    ]
    for fleet in fleets:
        fleet.start_experiment(participants_per_round=4, k_of_n=4)
    assert fleets[0].invited_names("e:0001") == fleets[1].invited_names("e:0001")


def test_the_history_is_bounded() -> None:
    assert list(candidate_pool.bound_history(dict.fromkeys(DEVICE_NAMES, 1))) == DEVICE_NAMES[-8:]
