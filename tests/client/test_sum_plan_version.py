"""The warning about devices that restrict a secure sum to plan version 1."""

from types import SimpleNamespace

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.requests.sum_plan_version import report_outdated_sum_devices
from roost.protocol.round.messages import RoundStart, UpdateType

from tests.sums.devices import cached_keys, device_name


@pytest.mark.parametrize(("size", "released", "warnings"), [(65, 7, 1), (64, 7, 0), (65, 65, 0)])
def test_only_a_large_sum_with_a_released_participant_warns(size, released, warnings) -> None:
    """SUM-085."""
    current = cached_keys(0)[1]
    keys = dict.fromkeys(range(66), current) | {
        released: current.model_copy(update={"plan_version": None})
    }
    retained = [
        ReceivedMessage(f"proplets/{device_name(n)}/keys", own.encode()) for n, own in keys.items()
    ]
    request = RoundStart.model_construct(
        participants=tuple(map(device_name, range(size))), update_type=UpdateType.SUM
    )
    notices: list[str] = []
    report_outdated_sum_devices(
        notices.append, SimpleNamespace(collect=lambda _: retained), request
    )
    assert ["because of device-7;" in notice for notice in notices] == [True] * warnings
