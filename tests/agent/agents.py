"""Adapters for both task agents, so that each lifecycle test runs on both."""

import json
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.agent.lifecycle import TaskLifecycle, TransitionResult
from roost.agent.task import AgentIdentity, HeldTask, Phase, task_key
from roost.chassis.effects import Note, Publish
from roost.ios_bridge.core.lifecycle import LIFE as PHONES
from roost.proplet.core.effects import StopGuest
from roost.proplet.core.lifecycle import LIFE as BOARDS
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import Usage
from roost.protocol.task.request import TaskOutput, TaskSpec

PLAIN: Final = TaskSpec(image="blob:a/" + "0" * 64)
SPEC: Final = PLAIN.model_copy(update={"outputs": (TaskOutput(file="f", topic="to"),)})
DONE: Final = AttemptOutcome(None, exit_code=0, usage=Usage(wall_s=1.0))
AT, DEADLINE = 100.0, 160.0
TASK: Final = "t:1"
_OVER: Final = (Phase.SENDING, Phase.ENDED, Phase.RECORDED)


@dataclass(frozen=True)
class Agent:
    """One kind of agent, and a task that it holds.

    Attributes:
        life: The agent's lifecycle table.
        proplet_id: The id under which the manager knows the agent.
        device: The device's name within the agent, or empty if the agent has only one.
    """

    life: TaskLifecycle
    proplet_id: str
    device: str

    @property
    def phases(self) -> list[Phase]:
        """The phases that a task of this agent can be in."""
        found = {phase for phase, _ in self.life.table}
        return [phase for phase in Phase if phase in found]

    @property
    def timer_key(self) -> str:
        """The suffix of the task's timer keys."""
        return task_key(self.device, TASK)

    def held(self, phase: Phase, **more: Any) -> HeldTask:
        """Return attempt 2 of the task in a phase."""
        outcome = DONE if phase in _OVER else None
        spec = None if phase is Phase.STOPPED else SPEC
        made = self.life.kind(TASK, 2, phase, DEADLINE, spec, outcome, device=self.device)
        return replace(made, **more)

    def event(self, kind: type[Any], *says: Any) -> Any:
        """Return an event for the task."""
        return kind(AT, TASK, *says, device=self.device)

    def effect(self, kind: type[Any], *says: Any) -> Any:
        """Return an effect for the task."""
        return kind(TASK, *says, device=self.device)

    def step(self, held: HeldTask | None, kind: type[Any], *says: Any) -> TransitionResult:
        """Apply an event to the task."""
        return self.life.step(held, self.event(kind, *says), AgentIdentity(self.proplet_id, "boot"))

    def reports(self, made: TransitionResult) -> list[dict[str, Any]]:
        """Return the reports of a step."""
        reports = [effect for effect in made.effects if isinstance(effect, Publish)]
        topic = f"proplets/{self.proplet_id}/tasks/{TASK}/report"
        assert all(report.topic == topic for report in reports)
        assert not any(report.durable or report.retain for report in reports)
        found = [json.loads(report.payload) for report in reports]
        assert all(report["boot_id"] == "boot" for report in found)
        return found


def other_effects(made: TransitionResult) -> list[Any]:
    """Return a step's effects, except reports, log events and those that stop a guest."""
    return [each for each in made.effects if not isinstance(each, (Publish, Note, StopGuest))]


def reasons(made: TransitionResult) -> list[str | None]:
    """Return the reasons of a step's notes."""
    return [effect.reason for effect in made.effects if isinstance(effect, Note)]


AGENTS: Final = {"board": Agent(BOARDS, "p1", ""), "phone": Agent(PHONES, "phone", "phone")}
