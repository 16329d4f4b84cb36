"""A project's command line: its fixed arguments, and those that a request may vary (PROJ-050)."""

import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Final, Self

from pydantic import BaseModel, ConfigDict, Field, FiniteFloat, StringConstraints, model_validator
from roost.projects.errors import ProjectError

_NAME: Final = r"(--?|\+{0,2})[A-Za-z_][A-Za-z0-9_./@-]{0,127}"
_OVERRIDE: Final = re.compile(r"[^-=][^=]*=")
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,40}")
_DECIMAL: Final = re.compile(r"[-+]?([0-9]{1,40}(\.[0-9]{0,40})?|\.[0-9]{1,40})([eE][-+]?[0-9]+)?")
_Word = Annotated[str, StringConstraints(pattern=r"^[^\x00]*$", max_length=4096)]


class VariableArgument(BaseModel):
    """An argument whose value needs no review.

    Attributes:
        name: An option such as `--size`, or the name of a `name=value` argument.
        key: The name of its value in a request.
        choices: The allowed values; empty for a number.
        min: The smallest allowed number, or None.
        max: The largest allowed number, or None.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    name: Annotated[str, StringConstraints(pattern=f"^{_NAME}$")]
    key: _Word
    choices: tuple[_Word, ...] = Field(default=(), max_length=256)
    min: FiniteFloat | None = None
    max: FiniteFloat | None = None

    def describe(self) -> str:
        """Describe the allowed values."""
        if self.choices:
            return f"one of {', '.join(map(repr, self.choices))}"
        bounds = {"from": self.min, "up to": self.max}.items()
        return "a number" + "".join(f" {word} {n:.15g}" for word, n in bounds if n is not None)

    def check(self, value: object) -> str | float:
        """Return the listed choice or the number that a value denotes.

        Raises:
            ProjectError: If the value is not allowed.
        """
        number = _parse_number(value)
        if self.choices:
            is_constant = value is None or isinstance(value, bool)
            spellings = (json.dumps(value), str(value)) if is_constant else (value,)
            matches = [choice for choice in self.choices if choice in spellings]
            if number is not None:
                matches += [choice for choice in self.choices if _parse_number(choice) == number]
            if matches:
                return matches[0]
        elif (
            number is not None
            and (self.min is None or number >= self.min)
            and (self.max is None or number <= self.max)
        ):
            return number
        raise ProjectError(
            f"{self.name} must be {self.describe():.200}, got {value!r:.60}; to allow other "
            "values, change [tool.roost.vary], which needs a new review"
        )

    def format(self, value: object) -> list[str]:
        """Return the words that pass a value. Raise `ProjectError` if it is not allowed."""
        text = str(self.check(value))
        is_separate = self.name.startswith("-") and not text.startswith("-")
        return [self.name, text] if is_separate else [f"{self.name}={text}"]


class Arguments(BaseModel):
    """The command lines that an approval covers.

    Attributes:
        fixed: The script's arguments. A variable argument among them has its default value.
        variable: The arguments that a request may set.
        source: The task variable with their values as a JSON object, or None if the task's own
            arguments set them.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    fixed: tuple[_Word, ...] = Field(default=(), max_length=256)
    variable: tuple[VariableArgument, ...] = Field(default=(), max_length=64)
    source: Annotated[str, StringConstraints(pattern=r"^[A-Z_]{1,64}$")] | None = None

    @model_validator(mode="after")
    def _check_unique(self) -> Self:
        for index, argument in enumerate(self.variable):
            for other in self.variable[:index]:
                if other.key == argument.key or other.name == argument.name:
                    raise ValueError(f"{other.name} and {argument.name} collide; declare only one")
        return self

    def split(self, words: Sequence[str]) -> tuple[list[str], dict[str, str | float]]:
        """Separate a command line into its other words, and the variable values by key.

        Raises:
            ProjectError: If a value is not allowed, or moving it could change the others' meaning.
        """
        others, values, previous = list[str](), dict[str, str | float](), ""
        for argument, group, value in self._scan(words):
            if argument is not None:
                values[argument.key] = argument.check(value)
            elif previous.startswith("-") and not group[0].startswith("-"):
                raise ProjectError(
                    f"{previous} may vary, so it takes one value and goes after {group[0]!r:.60}; "
                    "to fix another order, list both in `args` under [tool.roost]"
                )
            else:
                others += group
            previous = argument.name if argument else ""
        return others, values

    def render(self, values: Mapping[str, object]) -> tuple[str, ...]:
        """Return the script's arguments. Raise `ProjectError` if a value is not allowed."""
        given = {
            item: item.format(values[item.key]) for item in self.variable if item.key in values
        }
        words, placed = list[str](), set[VariableArgument | None]()
        for argument, group, _ in self._scan(self.fixed):
            words += given.get(argument, group) if argument else group
            placed.add(argument)
        for argument, group in given.items():
            if argument not in placed:
                index = _insertion_index(words, argument)
                words[index:index] = group
        return tuple(words)

    def for_task(self, args: Sequence[str], env: Mapping[str, str]) -> tuple[str, ...]:
        """Return the script's arguments for a task.

        Raises:
            ProjectError: If the task requests anything that the approval does not cover.
        """
        if self.source is None:
            others, given = self.split(args)
            if others:
                raise ProjectError(
                    f"the argument {others[0]!r:.60} is not approved; send the project's folder "
                    "with it for a new review"
                )
            return self.render(given)
        try:
            values = json.loads(env.get(self.source) or "{}")
        except (ValueError, RecursionError):
            values = None
        if not isinstance(values, dict):
            raise ProjectError(f"the task's variable {self.source} must be a JSON object")
        return self.render(values)

    def _scan(
        self, words: Sequence[str]
    ) -> Iterator[tuple[VariableArgument | None, list[str], str]]:
        """Yield each variable argument with its words and value, and other words with None."""
        by_name, rest = {item.name: item for item in self.variable}, iter(words)
        for word in rest:
            name, equals, value = word.partition("=")
            if word == "--":
                yield None, [word, *rest], ""
            elif name in by_name and equals:
                yield by_name[name], [word], value
            elif name in by_name and name.startswith("-"):
                value = next(rest, "")
                yield by_name[name], [word, value], value
            else:
                yield None, [word], ""


def _insertion_index(words: list[str], argument: VariableArgument) -> int:
    """Return the end of the options, or of the `name=value` words, which Hydra needs adjacent."""
    end = words.index("--") if "--" in words else len(words)
    if argument.name.startswith("-"):
        return end
    return max((i + 1 for i in range(end) if _OVERRIDE.match(words[i])), default=end)


def _parse_number(value: object) -> float | None:
    """Return the finite number that a value denotes, or None. An integer stays an integer."""
    text = str(value) if isinstance(value, str | int | float) else ""
    if _INTEGER.fullmatch(text):
        return int(text)
    return float(text) if _DECIMAL.fullmatch(text) and math.isfinite(float(text)) else None
