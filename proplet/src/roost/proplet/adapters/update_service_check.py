"""Checks that the services which ran before an update also run with the new release.

The baseline is the copy of the proplet's state that the launcher made at the switch. It is read as
plain JSON, because another release wrote it.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.agent.task import Phase
from roost.chassis.storage.store import open_readonly
from roost.proplet.adapters.legacy_messages import in_current_wording, untranslated_reason
from roost.proplet.core.migrations import TASK
from roost.protocol.task.release import UPDATE
from roost.protocol.task.services.health import Health, strip_restart_prefix

STEADY_S: Final = 15.0
"""Seconds that each service must run without an exit."""
STARTING_S: Final = 300.0
"""Seconds after which a service passes although its health check is still in its start period."""
MAX_EXITS: Final = 3


@dataclass(frozen=True, slots=True)
class ServiceSnapshot:
    """The state of one service on this device.

    Attributes:
        attempt: Changes when the service is replaced by another version.
        is_running: Whether its program runs.
        restarts: The number of times that it has exited.
        health: The result of its health check; None if it has none.
        quick_exits: The length of its last series of exits without a long run between them.
        reason: Why it last exited or failed its health check; empty if it never has.
        legacy_reason: The `FailureReason` to compare instead of `reason`, if an earlier release
            worded that differently; otherwise None.
    """

    attempt: int
    is_running: bool
    restarts: int = 0
    health: str | None = None
    quick_exits: int = 0
    reason: str = ""
    # Stored: 0.2.0
    legacy_reason: str | None = None


def read_services(state: Path) -> dict[str, ServiceSnapshot]:
    """Return the long-running tasks in a proplet's state file by id, except the update task.

    Raises:
        sqlite3.Error: If the file exists but cannot be read.
    """
    if not state.exists():
        return {}
    with open_readonly(state) as database:
        rows = database.execute("SELECT body FROM entities WHERE kind=?", (TASK,)).fetchall()
    return {
        task["task_id"]: ServiceSnapshot(
            task["attempt"],
            task["phase"] == Phase.RUNNING,
            task["service"].get("restarts") or 0,
            task["service"].get("health"),
            task.get("tries", 0),
            in_current_wording(strip_restart_prefix(task.get("said") or "")),
            untranslated_reason(task.get("said") or ""),
        )
        for task in (json.loads(body) for (body,) in rows)
        if task.get("service") is not None
        and Phase(task["phase"]).is_listed
        and task["task_id"].partition(":")[0] != UPDATE
    }


@dataclass
class ServiceRegressionCheck:
    """A comparison of the services under the new release with those before the update.

    Attributes:
        before: The services when the previous release exited.
        failure: The reason the release has failed, or None if it has not.
        waiting_for: The services that have not passed yet.
    """

    before: Mapping[str, ServiceSnapshot]
    failure: str | None = None
    waiting_for: list[str] = field(default_factory=list)
    _running_since: dict[tuple[str, int], float] = field(default_factory=dict)

    def observe(self, services: Mapping[str, ServiceSnapshot], now: float) -> None:
        """Judge from the long-running tasks' current state whether the update broke any of them.

        `now` is the current time in seconds.
        """
        self.waiting_for = []
        for name, before in self.before.items():
            service = services.get(name)
            if service is None or not _is_comparable(before, service):
                continue
            if service.restarts >= before.restarts + MAX_EXITS:
                self.failure = f"broke the service {name}, which ran before: {service.reason}"
            if not self._has_passed(name, service, now):
                self.waiting_for.append(name)

    def _has_passed(self, name: str, service: ServiceSnapshot, now: float) -> bool:
        if not service.is_running or service.health == Health.UNHEALTHY:
            return False
        since = self._running_since.setdefault((name, service.restarts), now)
        return now - since >= (STARTING_S if service.health == Health.STARTING else STEADY_S)


def _is_comparable(before: ServiceSnapshot, service: ServiceSnapshot) -> bool:
    """Return whether a long-running task worked before the update, so a failure is a regression."""
    worked = before.is_running and before.health in (None, Health.HEALTHY)
    failure_reason = service.reason.partition(":")[0]
    exits_as_before = (
        before.quick_exits > 1
        and service.restarts > before.restarts
        and (service.reason == before.reason or failure_reason == before.legacy_reason)
    )
    return worked and service.attempt == before.attempt and not exits_as_before
