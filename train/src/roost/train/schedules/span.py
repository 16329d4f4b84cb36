"""The position of a round among all rounds of its model."""

import re
from dataclasses import dataclass

from roost.train.errors import UsageError
from roost.train.tasks import Task

TOTAL_SETTING = "total_rounds"
_ASSUMED_ROUNDS = 10
UNKNOWN_TOTAL_MESSAGE = (
    "this round does not state how many rounds follow, because it belongs to no experiment. "
    "Schedules therefore assume 10 rounds, and twice as many whenever "
    f"those are over; to size them correctly, add --set {TOTAL_SETTING}=N"
)


@dataclass(frozen=True)
class Span:
    """The rounds that a schedule covers.

    Attributes:
        earlier: The number of rounds before this one, with or without this device.
        total: The number of rounds since version 0 at which training ends.
        is_known: Whether the request states the total. Otherwise the total is an assumption.
    """

    earlier: int
    total: int
    is_known: bool

    @classmethod
    def of(cls, task: Task) -> "Span":
        """Return the span of a task. An invalid `total_rounds` may be the script's own setting."""
        earlier = task.ancestry.rounds
        if stated := _stated_total(task):
            return cls(earlier, stated, is_known=True)
        if task.rounds_left:
            return cls(earlier, earlier + task.rounds_left, is_known=True)
        doublings = (earlier // _ASSUMED_ROUNDS).bit_length()
        return cls(earlier, _ASSUMED_ROUNDS << doublings, is_known=False)


def check_total(task: Task) -> None:
    """Raise `UsageError` if a schedule cannot be sized with the hyperparameter `total_rounds`."""
    if (value := task.settings.get(TOTAL_SETTING)) is not None and not _stated_total(task):
        raise UsageError(
            f"hyperparameter {TOTAL_SETTING} must be a positive integer, got {value!r:.40}"
        )


def describe_overrun(task: Task) -> str | None:
    """Return the warning for training that continues beyond `total_rounds`, or None."""
    stated, last = _stated_total(task), task.ancestry.rounds + (task.rounds_left or 1)
    if stated is None or last <= stated:
        return None
    return (
        f"training continues to round {last}, but the setting {TOTAL_SETTING} ends the learning "
        f"rate schedule in round {stated}, after which a cosine rises again; start a new run with "
        f"--set {TOTAL_SETTING}={last} or more"
    )


def describe_late_start(task: Task) -> str | None:
    """Return the warning for an experiment that continues a trained model's schedule, or None."""
    number = re.fullmatch(r"[^:]+:(\d+)(\..*)?", task.env.get("ROUND_ID", ""))
    if number is None or task.local_step or not task.rounds_left or _stated_total(task):
        return None
    if (inherited := task.ancestry.rounds + 1 - int(number[1])) <= 0:
        return None
    total = Span.of(task).total
    return (
        f"this experiment continues a trained model, so the learning rate schedule starts in round "
        f"{inherited + 1} of {total}, where its rate may be near zero. To train a new model with "
        "the whole schedule, add --fresh; to continue on purpose, add "
        f"--set {TOTAL_SETTING}={total}"
    )


def _stated_total(task: Task) -> int | None:
    value = task.settings.get(TOTAL_SETTING)
    return value if type(value) is int and value > 0 else None
