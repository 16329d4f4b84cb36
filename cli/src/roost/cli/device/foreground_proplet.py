"""An in-process proplet that reports its activity on the terminal."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any

from roost.agent.effects import SendOutputs
from roost.agent.events import GuestEnded, OutputsSent
from roost.chassis.background import PeriodicTask
from roost.chassis.service import ServiceComponents, ServiceContext
from roost.cli import success_messages
from roost.cli.output import CommandOutput
from roost.proplet.__main__ import build, is_paused_on_battery, main
from roost.proplet.core.effects import Execute
from roost.proplet.settings import PropletSettings
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence

_POLL_S = 0.5

_Performer = Callable[[Any], Iterable[Any] | None]


def run_proplet(out: CommandOutput, program: str | None) -> int:
    """Run the proplet that the environment configures, until Ctrl-C.

    Args:
        out: The command's output.
        program: The program that is allowed for this run only, if any.
    """

    def wire(
        settings: PropletSettings, online: Presence, context: ServiceContext
    ) -> ServiceComponents:
        wiring = build(settings, online, context)
        reporter = _ActivityReporter(out, settings, context, program)
        wrapped = {kind: reporter.wrap(wiring.performers[kind]) for kind in (Execute, SendOutputs)}
        return replace(
            wiring,
            performers={**wiring.performers, **wrapped},
            background=(
                *wiring.background,
                PeriodicTask(_POLL_S, "teller", reporter.report_status),
            ),
        )

    return main(wire)


@dataclass
class _ActivityReporter:
    out: CommandOutput
    settings: PropletSettings
    context: ServiceContext
    program: str | None
    _last_status: str | None = None

    def report_status(self) -> None:
        """Report changes in whether the proplet can take tasks. Connection errors go to the log."""
        name, broker = self.settings.proplet_id, self.settings.broker
        if not self.context.session.connected:
            status = self._last_status and f"{name} lost its connection to {broker}; retrying"
        elif is_paused_on_battery(self.settings):
            status = f"{name} is paused until it is plugged in; use --on-battery to run anyway"
        else:
            also = "" if self.program is None else f", including program:{self.program}"
            status = f"{name} is waiting for tasks at {broker}{also}"
        if status is not None and status != self._last_status:
            self._last_status = status
            self.out.note(status)

    def wrap(self, perform: _Performer) -> _Performer:
        """Wrap an effect performer so that it also reports the tasks that finish."""

        def telling(effect: Execute | SendOutputs) -> list[Any]:
            events = list(perform(effect) or ())
            for event in events:
                if isinstance(event, OutputsSent):
                    self._report_task(event.task_id, event.refused)
                elif isinstance(event, GuestEnded) and event.outcome.reason is not None:
                    self._report_task(event.task_id, event.outcome)
                elif isinstance(event, GuestEnded) and not effect.spec.outputs:
                    self._report_task(event.task_id, None)
            return events

        return telling

    def _report_task(self, task: str, failure: AttemptOutcome | None) -> None:
        problem = None if failure is None else failure.message or str(failure.reason)
        result = {"task_id": task, "state": "failed" if problem else "done", "message": problem}
        self.out.result(
            result, f"{task}: {problem}" if problem else success_messages.KAFKA_TASK(task=task)
        )
