"""Open problems: the one shape in which every service reports what is broken (WIRE-100 ff.)."""

from typing import Annotated, Any, Final

from pydantic import Field
from roost.wire.message import Count, Message, MessagePart
from roost.wire.redaction import hide_text

MAX_PER_CODE: Final = 50
"""The number of problems with one code that a list describes. It only counts the others."""
MAX_TEXT_CHARS: Final = 1000
SERVER_DOWN: Final = "server_down"
DISK_FULL: Final = "disk_full"
"""The codes of the problems that heartbeats reveal."""

_Text = Annotated[str, Field(max_length=MAX_TEXT_CHARS)]


class Problem(MessagePart):
    """A fault that needs attention, and lasts until its owner sees it end."""

    code: _Text = Field(description="type of problem, such as `service_crashing`")
    kind: _Text = Field(description="type of its subject, such as `proplet` or `schedule`")
    subject: _Text = Field(description="id of its subject; with `code`, it identifies the problem")
    since: _Text = Field(description="start time, in ISO 8601")
    text: _Text = Field(description="the symptom, worded to follow the subject")
    cause: _Text | None = Field(
        default=None, description="the cause, if known; it can quote a task's output"
    )
    fix: _Text = Field(description="the remedy, usually with a command")

    @property
    def title(self) -> str:
        """The subject as people name it, such as ``schedule backup``."""
        return f"{self.kind} {self.subject}"


class ProblemList(Message):
    """The open problems of one owner, oldest first."""

    problems: tuple[Problem, ...] = ()
    omitted: dict[str, Count] = Field(
        default_factory=dict, description=f"number of problems beyond {MAX_PER_CODE}, by code"
    )


def redact_problem_list(fields: dict[str, Any]) -> None:
    """Remove everything that a task may have printed from the JSON of a `ProblemList`."""
    for problem in fields.get("problems", ()):
        hide_text(problem, "cause")
