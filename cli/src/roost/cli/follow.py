"""Following a round, an experiment or a task until it has ended, and showing its progress."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

from roost.cli.errors import CliError
from roost.cli.output import Output
from roost.cli.progress import RoundTeller, share_text
from roost.cli.tasks.text import task_progress
from roost.cli.work_lines import steps_text, work_lines
from roost.client.connection import Wire
from roost.client.faults import faults_of
from roost.client.follow import (
    experiment_changes,
    round_changes,
    subscribe_experiment,
    task_changes,
)
from roost.client.news import Order
from roost.client.time_left import time_left, with_time_left
from roost.protocol.round.messages import (
    Evaluation,
    ExperimentStart,
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundState,
)
from roost.protocol.round.privacy import shown
from roost.protocol.round.topics import EXPERIMENT_START
from roost.protocol.task.state import TaskState, TaskStatus

_ANSWER_S = 30.0
_WAITS = {TaskStatus.QUEUED: "waits for a proplet", TaskStatus.DISPATCHED: "waits on its proplet"}


def round_end(
    wire: Wire,
    out: Output,
    round_id: str,
    answer_s: float,
    *,
    order: Order | None = None,
    accepted_only: bool = False,
) -> RoundComplete | RoundState:
    """Wait until a subscribed round has ended, and show its progress.

    Args:
        wire: subscribed to it.
        out: gets the progress.
        round_id: which round.
        answer_s: how long to wait for its first state.
        order: starts it; repeated until its state arrives, which is harmless.
        accepted_only: return when its first state arrives.

    Raises:
        WaitedTooLong: no sign of it came.
        CliError: the coordinator refused the order.
    """
    teller = RoundTeller(out)
    last: RoundComplete | RoundState | None = None
    hear = teller.hear if out.shows_status and not accepted_only else None
    for last in round_changes(wire, round_id, answer_s, order=order, tell=out.note, on_task=hear):
        if isinstance(last, RoundState):
            teller.tell(last)
        if accepted_only:
            break
    assert last is not None
    return last


@dataclass
class ExperimentTeller:
    """Tells how the rounds of an experiment go that this machine plays, a line for each.

    Attributes:
        out: where to tell.
        rounds: how many there are.
        learning: how many devices learn in each.
    """

    out: Output
    rounds: int
    learning: int
    _end: ExperimentState | None = None
    _odd: set[str] = field(default_factory=set)

    def follow(
        self, wire: Wire, experiment_id: str, order: ExperimentStart | None, round_s: float
    ) -> Iterator[RoundComplete]:
        """Yield each round as it ends, until the experiment has ended.

        Args:
            wire: to the broker.
            experiment_id: which experiment.
            order: starts it; None if it runs already.
            round_s: how long a round may take.
        """
        subscribe_experiment(wire, experiment_id)
        start = None if order is None else partial(wire.publish, EXPERIMENT_START.template, order)
        for change in experiment_changes(
            wire,
            experiment_id,
            _ANSWER_S,
            order=start,
            quiet_s=round_s + _ANSWER_S,
            tell=self.out.note,
        ):
            if isinstance(change, RoundComplete):
                yield change
                continue
            self._end = change
            number = change.rounds_completed + 1
            if not change.state.final:
                far = with_time_left(f"round {number:>2} of {self.rounds}", time_left(change))
                self.out.status(f"{far}: the devices are training …")

    @property
    def model(self) -> str:
        """The topic of the model that the experiment made.

        Raises:
            CliError: it ended before its last round.
        """
        end = self._end
        assert end is not None
        if end.state is not ExperimentStatus.COMPLETED or end.model_topic is None:
            raise CliError(f"the rounds ended early: {end.message or end.state}")
        return end.model_topic

    def tell(self, complete: RoundComplete, measured: Evaluation, printed: str = "") -> None:
        """Tell how a round went, and once what is odd about it.

        Args:
            complete: its outcome.
            measured: how good its model is; empty: nobody knows.
            printed: said in the place of numbers if there are none.
        """
        number = int(complete.round_id.rpartition(":")[2])
        trained = {
            n: v for n, v in complete.metrics.items() if not (complete.work and n == "steps")
        }
        said = share_text(measured or trained) or printed
        said = "   ".join(filter(None, [said, steps_text(complete.work)]))
        spent = {"epsilon": complete.privacy.epsilon} if complete.privacy else {}
        said = "   ".join(filter(None, [said, *(f"epsilon {shown(e)}" for e in spent.values())]))
        self.out.result(
            {
                "event": "round",
                "round": number,
                "round_id": complete.round_id,
                "model": complete.model_topic,
                "accuracy": measured.get("accuracy"),
                "evaluation": measured,
                "metrics": complete.metrics,
                "updates": complete.updates,
                "seconds": complete.duration_s,
                **spent,
                **complete.model_dump(mode="json", include={"work"}, exclude_none=True),
            },
            f"round {number:>2} of {self.rounds}   {complete.updates} of {self.learning} updates   "
            f"{complete.duration_s:5.1f} s   {said}".rstrip(),
        )
        for line in work_lines(complete.work) if number == self.rounds else ():
            self.out.line(line)
        faults = [f"{who} handed in nothing: {why}" for who, why in faults_of(complete).items()]
        for odd in (complete.message, *faults):
            if odd is not None and odd not in self._odd:
                self._odd.add(odd)
                self.out.note(f"round {number}: {odd}")


def task_end(
    wire: Wire, out: Output, task_id: str, answer_s: float, *, accepted_only: bool = False
) -> TaskState:
    """Wait until a subscribed task has ended; arguments and errors as for `round_end`.

    Raises:
        WaitedTooLong: no sign of it came.
        CliError: the manager refused the order.
    """
    told: str | None = None
    last: TaskState | None = None
    for last in task_changes(wire, task_id, answer_s, tell=out.note):
        what = _WAITS.get(last.state)
        if what is not None and last.message not in (None, told):
            told = last.message  # a name that was mistyped is not worth the whole deadline
            out.note(f"task {task_id} {what} until its deadline: {told}")
        if accepted_only:
            break
        if not last.state.final:
            out.status(task_progress(last))
    assert last is not None
    return last
