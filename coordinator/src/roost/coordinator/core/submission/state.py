"""The stored state of an experiment that has yet to start its first round."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.chassis.pending_changes import Kind
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.notices import DeviceFailure
from roost.protocol.round.planning.steps import Occasion, PlanRequest, Step, plan_steps
from roost.protocol.round.preparation import Preparation, Waiting, WaitReason
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import format_project
from roost.wire.ids import derive_id

FETCHING: Kind[str] = Kind("fetching_initial_model")
"""The kind of volatile state that marks a running download of an initial model."""
CREATION_PREFIX = "initial-"
"""The start of the ids under which the coordinator, unlike a client, requests initial models."""


@dataclass(frozen=True, slots=True)
class ModelCreation:
    """One attempt to create an initial model.

    Attributes:
        order_id: The id of the request, and the publish id of the version.
        device: The device that runs the program.
        name: The name of the new model.
        since: When the attempt last made progress, in epoch seconds.
        replaces: The topic of a version 0 that is used instead if it has the same shapes, or None.
        digest: The digest of the model's tensors, once it is cached.
        size: The size of its file in bytes.
        problem: Why the task's output is not a model, or None.
        resend_at: When the current step's message is sent again, in epoch seconds.
    """

    order_id: str
    device: str
    name: str
    since: float
    replaces: str | None = None
    digest: str | None = None
    size: int = 0
    problem: str | None = None
    resend_at: float = 0.0

    @property
    def task_id(self) -> str:
        """The id of the task that runs the program."""
        return derive_id(self.order_id, self.device)


@dataclass(frozen=True, slots=True)
class Submission:
    """The progress of an experiment's preparation.

    Attributes:
        preparation: The project and the open fields that its request declared.
        waiting: The current step, as published.
        awaited_owner: Whether it has waited for an owner or an offline device. Until then, the
            user is presumably still there, and a fault fails the experiment instead of delaying it.
        quorum_since: Since when enough devices have been ready, or None if too few are.
        creation: The running attempt to create the initial model, or None.
        attempts: The number of attempts so far.
        row_count: The start request of the round that counts rows for epsilon, once it is sent.
        failures: The devices on which the program failed to create the model, oldest first.
        budgets: The devices whose privacy budgets the noise must respect, before that round.
        steps: Its plan. Empty if an earlier release stored it.
    """

    preparation: Preparation
    waiting: Waiting
    awaited_owner: bool = False
    quorum_since: float | None = None
    creation: ModelCreation | None = None
    attempts: int = 0
    row_count: str | None = None
    budgets: Mapping[str, Budget] = field(default_factory=dict)
    failures: tuple[DeviceFailure, ...] = ()
    steps: tuple[Step, ...] = ()

    @classmethod
    def of(cls, preparation: Preparation, request: ExperimentStart) -> "Submission":
        """Return the state of an experiment that has just been submitted."""
        project, waiting = preparation.project, Waiting(reason=WaitReason.INITIAL_MODEL.value)
        if project is not None:
            name = format_project(project.name, project.digest)
            waiting = Waiting(reason=WaitReason.DEVICES.value, needed=project.needed, project=name)
        needs_consent = preparation.consent_timeout_s is not None
        if needs_consent and project is None:
            waiting = Waiting(reason=WaitReason.DEVICES.value)
        facts = PlanRequest.of(
            Occasion.START,
            dict(request),
            base=preparation.base,
            has_project=project is not None,
            consent="first" if needs_consent else None,
        )
        return cls(preparation, waiting, steps=plan_steps(facts).steps)
