"""The rules by which a stream task's recent answers are a problem (STREAM-008, STREAM-043).

The manager applies them to the counts that a device reports. The device applies them to all counts.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.stream_topics import LOCAL_PREFIX

MIN_LINES: Final = 5
"""The number of new lines that are judged together, so that one bad input is no fault."""
MIN_UNUSUAL_LINES: Final = 20
"""The same for answers that are unusual but valid, of which a short burst is normal."""
MISSING_GRACE_S: Final = 600.0
"""How long all answers of a service may lack an input."""


@dataclass(frozen=True, slots=True)
class ErrorRate:
    """The counters of a stream task when a rule last judged its output.

    Attributes:
        printed: The number of lines of its run that the rule had considered.
        errors: The number of lines among them that count against the task.
        high_since: Since when there are too many of those lines; None if there are not.
    """

    printed: int = 0
    errors: int = 0
    high_since: float | None = None


class LineCounts(NamedTuple):
    """The counts of one run of a stream task, named as in its progress."""

    read: int
    printed: int
    error_lines: int
    warning_lines: int
    incomplete_lines: int
    flagged_lines: int


@dataclass(frozen=True, slots=True)
class OutputRule:
    """A type of answer that is a problem if there are too many.

    Attributes:
        code: The problem's code.
        text: The symptom, worded to follow the service's name.
        fix: The remedy, in which `{topic}` stands for the topic of the answers.
        count: Returns the number of lines to consider, and the number of this type among them.
        min_lines: The number of new lines that are judged together.
        needs_all: Whether all of those lines must have the type, rather than most.
        grace_s: How long there must be too many.
    """

    code: ProblemCode
    text: str
    fix: str
    count: Callable[[LineCounts], tuple[int, int]]
    min_lines: int = MIN_LINES
    needs_all: bool = False
    grace_s: float = 0.0

    def judge(
        self, before: ErrorRate | None, progress: Mapping[str, Any] | None, at: float
    ) -> ErrorRate | None:
        """Judge the lines since the last judgement, once there are enough of them."""
        counts = LineCounts(*((progress or {}).get(name, 0) for name in LineCounts._fields))
        if any(type(count) is not int for count in counts) or not counts.printed:
            return before
        (lines, marked), last = self.count(counts), before or ErrorRate()
        if lines < last.printed or marked < last.errors:  # The counters restart with each run.
            last = ErrorRate(high_since=last.high_since)
        new_lines, new_marked = lines - last.printed, marked - last.errors
        if new_lines < self.min_lines:
            return last
        is_high = new_marked >= new_lines if self.needs_all else 2 * new_marked > new_lines
        return ErrorRate(lines, marked, (last.high_since or at) if is_high else None)

    def describe_fix(self, topic: str, device: str = "that device") -> str:
        """Return the remedy for a service that answers on a topic."""
        name = f"'{topic.removeprefix(LOCAL_PREFIX)}'"
        is_local = topic.startswith(LOCAL_PREFIX)
        return self.fix.format(topic=f"{name} of {device}'s local broker" if is_local else name)


def _count_flags(counts: LineCounts) -> tuple[int, int]:
    """Return the number of answered readings, and of the flagged ones.

    A program that prints only its alarms flags every line, so all that it has read count.
    """
    answers_most = counts.read < 2 * counts.printed
    return counts.printed if counts.read and answers_most else counts.read, counts.flagged_lines


ERRORS: Final = OutputRule(
    ProblemCode.SERVICE_ERRORS,
    "mostly answers with errors",
    "Read the errors on the topic {topic}",
    lambda counts: (counts.printed, counts.error_lines),
)
MISSING_INPUTS: Final = OutputRule(
    ProblemCode.SERVICE_INPUT_MISSING,
    "answers without some of its inputs",
    "Repair the inputs that its answers name on the topic {topic}",
    lambda counts: (counts.printed, counts.incomplete_lines),
    needs_all=True,
    grace_s=MISSING_GRACE_S,
)
FLAGS: Final = OutputRule(
    ProblemCode.SERVICE_FLAGGING,
    "flags most of its readings",
    "Check the cause that its answers name on the topic {topic}. If those readings are normal "
    "now, retrain its model on them",
    _count_flags,
    min_lines=MIN_UNUSUAL_LINES,
)
WARNINGS: Final = OutputRule(
    ProblemCode.SERVICE_OUT_OF_RANGE,
    "mostly receives values outside the range that it knows",
    "Check the sensor and the unit of the inputs that its warnings name on the topic {topic}. "
    "If those values are right, retrain its model on them",
    # An answer that lacks an input also has a warning.
    lambda counts: (counts.printed, max(0, counts.warning_lines - counts.incomplete_lines)),
    min_lines=MIN_UNUSUAL_LINES,
)
OUTPUT_RULES: Final = (ERRORS, FLAGS, WARNINGS, MISSING_INPUTS)
"""The rules by priority, because a service has one of these problems at a time."""


def find_broken_rule(
    rates: Mapping[ProblemCode, ErrorRate | None],
) -> tuple[OutputRule, float] | None:
    """Return the first rule that a task's answers break, and since when; None if there is none."""
    for rule in OUTPUT_RULES:
        if (rate := rates.get(rule.code)) is not None and rate.high_since is not None:
            return rule, rate.high_since
    return None
