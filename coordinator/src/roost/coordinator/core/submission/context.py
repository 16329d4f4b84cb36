"""The working copy of a waiting experiment during one event."""

import hashlib
from dataclasses import replace
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.pending_changes import Kind
from roost.coordinator.core.events import PreparationTaskChanged
from roost.coordinator.core.experiment import phases
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.state import Experiment, Preparing
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.preparation import MAX_WAITING_DEVICES, WaitReason
from roost.wire.notes import WARNING
from roost.wire.requester import attributed_topic, sender_properties

TASK: Final[Kind[PreparationTaskChanged]] = Kind("submission_task")
"""The kind of volatile state that holds the tasks that deliver projects and create models."""
CHECK_INTERVAL_S: Final = 5.0
MAX_NAMES_SHOWN: Final = 5
REQUEST_EXPIRY_S: Final = 60.0


class SubmissionContext:
    """A waiting experiment, its request, and the known state of the site.

    Attributes:
        request: The request, which the steps complete. It is stored only by `store_request`.
        devices: The participants that can start now; empty until they are known.
    """

    def __init__(self, changes: StateChanges, experiment: Experiment, at: float) -> None:
        """Take a snapshot for an experiment that has a submission."""
        self.changes, self.at, self.experiment = changes, at, experiment
        self.submission = phases.expect(experiment, Preparing).submission
        self.preparation = self.submission.preparation
        self.request = experiment.request
        self.fleet = FleetSnapshot.of(changes)
        self.index = self.fleet.index or ModelIndex()
        self.devices: list[str] = []

    def update(self, **fields: Any) -> None:
        """Change fields of the submission."""
        self.submission = replace(self.submission, **fields)
        self.experiment = phases.update(self.experiment, Preparing(self.submission))

    def update_waiting(self, **fields: Any) -> None:
        """Change fields of the published step."""
        self.update(waiting=self.submission.waiting.model_copy(update=fields))

    def update_request(self, **fields: Any) -> None:
        """Change fields of the request."""
        self.request = self.request.model_copy(update=fields)

    def store_request(self) -> None:
        """Replace the submitted request with the completed one."""
        self.experiment = replace(self.experiment, payload=self.request.encode().decode())

    def wait(
        self, reason: WaitReason, devices: dict[str, str], message: str, task_id: str | None = None
    ) -> None:
        """Record what the experiment waits for."""
        shown = dict(list(devices.items())[:MAX_WAITING_DEVICES])
        self.update_waiting(reason=reason.value, devices=shown, task_id=task_id)
        self.experiment = replace(self.experiment, message=message)

    def notify(self, text: str, level: str = WARNING, code: str = NoticeCode.PREPARATION) -> None:
        """Add a notice to the experiment."""
        self.experiment = add_notices(self.experiment, [Notice.of(code, text, level=level)])

    def derive_request_id(self, prefix: str) -> str:
        """Return an id that is unique to this experiment and attempt."""
        run = self.experiment
        key = f"{run.origin.sha256} {run.timing.started_at} {self.submission.attempts}"
        return prefix + hashlib.sha256(key.encode()).hexdigest()[:12]

    def send(self, topic: str, payload: bytes) -> None:
        """Publish a request under the name of the user who submitted the experiment."""
        user = self.experiment.requester
        self.changes.emit(
            Publish(
                attributed_topic(user, topic),
                payload,
                expiry_s=REQUEST_EXPIRY_S,
                properties=sender_properties(user),
            )
        )
