"""The check for rounds that have their updates but do not finish.

An open round ends at its deadline, however slow its devices are. Aggregating and publishing have no
deadline, so a round can stay in those states forever.
"""

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from roost.client.formatting.timestamps import unix_seconds
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding
from roost.protocol.round.messages import ModelIndex, RoundState, RoundStatus
from roost.protocol.round.topics import ROUND_STATE

_ALLOWED_S: Final = {RoundStatus.AGGREGATING: 1800.0, RoundStatus.PUBLISHING: 60.0}
"""The time after a round's last task that is normal. A custom strategy may aggregate slowly."""
_SLOW_BYTES_PER_S: Final = 1_000_000
"""The speed that sets the additional time for each update and for the new version."""
_WATCH_S: Final = 5.0


def check_stuck_rounds(
    connection: BrokerConnection,
    site: ReadModel,
    index: ModelIndex | None,
    now: float,
    watch_s: float = _WATCH_S,
) -> list[Finding]:
    """Report overdue rounds whose status does not change while they are watched.

    Args:
        connection: The broker connection.
        site: A snapshot of the rounds and tasks.
        index: The model index, or None if the broker has none.
        now: The current time, in Unix seconds.
        watch_s: How long to watch, because a slow round may only just have reached its status.
    """
    overdue = {state.round_id: (state, since) for state, since in _overdue_rounds(site, index, now)}
    topics = [ROUND_STATE.format(round_id=round_id) for round_id in overdue]
    connection.subscribe(*topics)
    deadline = time.monotonic() + watch_s
    while overdue and (received := connection.next(deadline - time.monotonic())):
        state = decode_received(ROUND_STATE, received, RoundState)
        if state and state.round_id in overdue and state.state != overdue[state.round_id][0].state:
            del overdue[state.round_id]
    connection.unsubscribe(*topics)
    return [_finding(state, since) for state, since in overdue.values()]


def _overdue_rounds(
    site: ReadModel, index: ModelIndex | None, now: float
) -> Iterator[tuple[RoundState, float]]:
    """Yield each overdue round with the time of its tasks' last change, in Unix seconds."""
    for summary in site.unfinished(EntityKind.ROUND):
        state = site.read(ROUND_STATE, RoundState, summary.id)
        if state is None or state.state not in _ALLOWED_S:
            continue
        tasks = map(site.task, site.child_ids(EntityKind.TASK, summary.id))
        since = max((unix_seconds(task.since) for task in tasks if task.since), default=now)
        base = index.find(state.model_uri) if index else None
        transfer_s = (state.updates + 1) * base.size / _SLOW_BYTES_PER_S if base else 0.0
        if now - since > _ALLOWED_S[state.state] + transfer_s:
            yield state, since


def _finding(state: RoundState, since: float) -> Finding:
    if state.state is RoundStatus.PUBLISHING:
        level, cause = PROBLEM, "has been stuck in publishing"
        remedy = (
            "Check the logs of the model server and the coordinator, and restart both; the round "
            "then resumes"
        )
    else:
        level, cause = WARNING, "has been aggregating"
        remedy = "Unless its strategy needs this long, check the coordinator's log and restart it"
    return fault_finding(
        f"round {state.round_id}",
        cause,
        remedy,
        since=datetime.fromtimestamp(since, UTC),
        why=state.message and state.message.removesuffix("; is it running?"),
        level=level,
    )
