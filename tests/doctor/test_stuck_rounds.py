"""The doctor tells a stuck round from a slow one."""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.read_model import ReadModel
from roost.doctor.stuck_rounds import check_stuck_rounds
from roost.protocol.round.messages import (
    ModelIndex,
    ModelLine,
    ModelVersion,
    RoundState,
    RoundStatus,
)
from roost.protocol.task.state import TaskState, TaskStatus

MODEL = "fl/models/m_v0"
LAST_TASK_AT = 1_800_000_000


def round_message(status: str) -> ReceivedMessage:
    """Return the state of a round with two updates."""
    state = RoundState(
        round_id="r",
        state=RoundStatus(status),
        model_uri=MODEL,
        k_of_n=2,
        participants=2,
        updates=2,
    )
    return ReceivedMessage("fl/rounds/r/state", state.encode(), retain=True)


@pytest.mark.parametrize(
    ("statuses", "model_bytes", "waited_s", "levels"),
    [
        pytest.param(["publishing"], 1000, 70, ["problem"], id="stuck"),
        pytest.param(["publishing"], 1000, 50, [], id="recent"),
        pytest.param(["publishing"], 10**9, 3000, [], id="large-model"),
        pytest.param(["publishing"], 10**9, 3100, ["problem"], id="stuck-large-model"),
        pytest.param(["publishing", "completed"], 1000, 70, [], id="completes-while-watched"),
        pytest.param(["aggregating"], 1000, 1700, [], id="slow-strategy"),
        pytest.param(["aggregating"], 1000, 1900, ["warning"], id="hung-strategy"),
        pytest.param(["open"], 1000, 86_400, [], id="slow-devices"),
    ],
)
def test_only_an_overdue_round_without_progress_is_reported(
    statuses: list[str], model_bytes: int, waited_s: int, levels: list[str]
) -> None:
    """The time counts from the last task, here an hour after the first."""
    site = ReadModel()
    site.apply(round_message(statuses[0]), LAST_TASK_AT)
    for task_id, at in (("r:fast", LAST_TASK_AT - 3600), ("r:slow", LAST_TASK_AT)):
        task = TaskState(
            task_id=task_id,
            state=TaskStatus.SUCCEEDED,
            since=datetime.fromtimestamp(at, UTC).isoformat(),
        )
        site.apply(ReceivedMessage(f"tasks/{task_id}/state", task.encode()), LAST_TASK_AT)
    digests = {"digest": "0" * 64, "sha256": "0" * 64}
    base = ModelVersion(
        version=0, topic=MODEL, size=model_bytes, form="json", publish_id="p", **digests
    )
    index = ModelIndex(models={"m": ModelLine(latest=0, versions=(base,))})
    connection = Mock(BrokerConnection)
    connection.next.side_effect = [*map(round_message, statuses), None]
    findings = check_stuck_rounds(connection, site, index, LAST_TASK_AT + waited_s)
    assert [finding.level for finding in findings] == levels
