"""What is told of a table: what was done by itself, and what only its owner can answer."""

import re
from ast import literal_eval
from collections.abc import Sequence
from dataclasses import dataclass

#: An option, and its value in Python's quotes or as one word.
_OPTION = re.compile(r"""--([a-z-]+)(?: (?:('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")|(?!--)(\S+)))?""")


class TableProblem(Exception):  # noqa: N818 - as its messages begin
    """A file cannot be used as a table; the message says where it is wrong, and what helps."""


@dataclass(frozen=True, slots=True)
class Note:
    """Something that was done, or is worth a look.

    Attributes:
        text: What, in words.
        option: What changes it; empty where nothing does.
    """

    text: str
    option: str = ""

    def __str__(self) -> str:
        return f"{self.text} ({self.option} changes that)" if self.option else self.text


@dataclass(frozen=True, slots=True)
class Question:
    """Something that can be read in more than one way.

    Attributes:
        text: What is in doubt, with the values that raise the doubt.
        options: Each answer, as the option that gives it.
    """

    text: str
    options: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.text}; answer with {' or '.join(self.options)}"

    def answers(self) -> list[list[tuple[str, str | None]]]:
        """Return each answer as names of options with their values; None for one without."""
        return [
            [
                (name, literal_eval(quoted) if quoted else word or None)
                for name, quoted, word in _OPTION.findall(each)
            ]
            for each in self.options
        ]


class OpenQuestions(TableProblem):
    """A table was not taken, since some of it can be read in more than one way."""

    def __init__(self, file: str, questions: Sequence[Question]) -> None:
        self.questions = tuple(questions)
        super().__init__(f"{file}: " + "\n".join(str(each) for each in questions))
