"""The Dockerfile, read as far as the tests need it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

DOCKERFILE = Path(__file__).parents[2] / "Dockerfile"


@dataclass
class Stage:
    """One `FROM` and what follows it.

    Attributes:
        name: Its name.
        base: The base image.
        steps: Instructions and their words, such as ("RUN", "uv sync").
    """

    name: str
    base: str
    steps: list[tuple[str, str]] = field(default_factory=list)

    def all(self, instruction: str) -> list[str]:
        """Return the arguments of all instructions of a kind."""
        return [words for each, words in self.steps if each == instruction]

    @property
    def environment(self) -> dict[str, str]:
        """What `ENV` and the defaults of `ARG` set."""
        pairs = [text for each, text in self.steps if each in ("ENV", "ARG")]
        return dict(re.findall(r"(\w+)=(\S+)", " ".join(pairs)))


def read() -> dict[str, Stage]:
    """Return the stages, by name."""
    stages: list[Stage] = []
    for instruction, words in _instructions(DOCKERFILE.read_text(encoding="utf-8")):
        if instruction == "FROM":
            base, _, name = words.split()
            stages.append(Stage(name, base))
        else:
            stages[-1].steps.append((instruction, words))
    return {stage.name: stage for stage in stages}


def _instructions(text: str) -> Iterator[tuple[str, str]]:
    lines = [line for line in text.splitlines() if line.strip() and not line.startswith("#")]
    for line in re.sub(r"\\\n\s*", "", "\n".join(lines)).splitlines():
        instruction, _, words = line.partition(" ")
        yield instruction, words
