"""Reads the blocks of a page of the manual, runs its commands, and compares the output it shows.

A step is a block after `<!-- run: NAME -->`. A `text` block directly below it is its whole output,
in which `…` stands for omitted lines, or for the omitted part of one line. A block after
`<!-- file: PATH -->` is a file to save, and a `diff` after `<!-- edit: NAME -->` changes a file.

These markers can precede an output, each on its own line:

* `<!-- output: NAME -->` names an output that is not directly below a step.
* `<!-- varies: decimals -->` accepts any number in place of a decimal number, such as a loss.
* `<!-- varies: numbers -->` also accepts other integers, for example if the test has other data.
* `<!-- not compared: REASON -->` exempts the output.
"""

import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from tests.support.uv import ROOT
from tests.system.install.user import User

_BLOCK = re.compile(r"^((?:<!-- [^\n]* -->\n)*)```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
_DECIMAL = r"(\d+\.\d+)"
_NUMBER = r"\d+(?:,\d{3})*(?:\.\d+)?(?:e[-+]\d+)?"
#: The values of the marker `varies`, and the shown numbers that each value makes variable.
_VARIABLE_NUMBERS = {"decimals": r"\d+\.\d+(?:e[-+]\d+)?", "numbers": _NUMBER}
#: Text that differs between runs, and its replacement on both sides of a comparison.
_MASKS = {
    r"\b\d+(\.\d+)? s\b": "DURATION",
    r"(\d{4}-\d\d-\d\d[ T]|\b)\d\d:\d\d(:\d\d)?\b": "TIME",
    r"\b\d{4}-\d{6}-[0-9a-f]{4}\b": "ID",
    r"\b(?<!\.)([0-9a-f]{12}|[0-9a-f]{64})\b": "DIGEST",
    r"\b\d+(\.\d+){3}:\d+": "ADDRESS",
    r"\b\d+\.\d+\.\d+\b": "VERSION",
    r" +(?=\n)": "",
    r" +": " ",
}
# Background jobs of a script ignore Ctrl-C.
_WITH_JOBS = "trap 'kill $(jobs -p); wait' INT\n{}echo started; wait"


def matches(shown: str, output: str, tolerance: float = 0, varies: str | None = None) -> bool:
    """Return whether a page shows this output.

    Args:
        shown: The page's block.
        output: The text that the commands printed.
        tolerance: The relative tolerance of decimal numbers.
        varies: The value of the block's marker `varies`; None if the block has no such marker.
    """
    for variable, mask in _MASKS.items():
        shown, output = re.sub(variable, mask, shown), re.sub(variable, mask, output)
    if varies:
        shown = re.sub(_VARIABLE_NUMBERS[varies], "\0", shown)
    pieces = re.split(_DECIMAL, shown)
    pattern = _DECIMAL.join(map(re.escape, pieces[::2])).replace("\0", _NUMBER)
    pattern = re.sub(r"(?m)^…\\\n", lambda _: r"(?:.*\n)*?", pattern).replace("…", ".*?")
    match = re.fullmatch(pattern, output.removesuffix("\n") + "\n")
    return match is not None and all(
        math.isclose(float(expected), float(actual), rel_tol=tolerance)
        for expected, actual in zip(pieces[1::2], match.groups(), strict=True)
    )


@dataclass(frozen=True)
class Block:
    """A fenced block of a page.

    Attributes:
        language: The word after the opening fence.
        text: The lines between the fences.
        markers: The comments directly above the block, such as `{"run": "train"}`.
        above: The previous block; None if there is no such block, or prose lies between the two.
    """

    language: str
    text: str
    markers: dict[str, str]
    above: "Block | None"

    @property
    def step(self) -> str | None:
        """The name of the step, without a remark such as `background`; None if it is no step."""
        return self.markers["run"].partition(",")[0] if "run" in self.markers else None

    @property
    def output_name(self) -> str | None:
        """The name under which tests compare the block; None if they do not compare it."""
        if self.language != "text" or self.step or "not compared" in self.markers:
            return None
        return self.markers.get("output") or (self.above.step if self.above else None)


def read_blocks(text: str) -> list[Block]:
    """Return the fenced blocks of a Markdown text, in order."""
    blocks: list[Block] = []
    end = 0
    for match in _BLOCK.finditer(text):
        markers = dict(re.findall(r"<!-- ([\w ]+): (.*) -->", match[1]))
        above = blocks[-1] if blocks and not text[end : match.start()].strip() else None
        blocks.append(Block(match[2], match[3], markers, above))
        end = match.end()
    return blocks


class Page:
    """The commands, outputs, files and edits of a page, each by name."""

    def __init__(self, name: str | Path) -> None:
        """Read a page, whose path is absolute or relative to docs/getting-started."""
        self.path = (ROOT / "docs/getting-started" / name).resolve()
        self.text = self.path.read_text("utf-8")
        self.blocks = read_blocks(self.text)
        self.commands = {block.step: block.text for block in self.blocks if block.step}
        self._outputs = {block.output_name: block for block in self.blocks if block.output_name}
        self.outputs = {step: block.text for step, block in self._outputs.items()}
        self.files, self.edits = (
            {block.markers[kind]: block.text for block in self.blocks if kind in block.markers}
            for kind in ("file", "edit")
        )

    def code(self, language: str) -> list[str]:
        """Return the text of each block in a language, with or without markers."""
        return [block.text for block in self.blocks if block.language == language]

    def shows(self, step: str, output: str, tolerance: float = 0) -> bool:
        """Return whether the page shows this output for a step."""
        block = self._outputs[step]
        return matches(block.text, output, tolerance, block.markers.get("varies"))

    def check(self, step: str, output: str) -> str:
        """Assert that the page shows this output for a step, and return the output."""
        assert self.shows(step, output), (
            f"{self.path.name} shows for {step!r}:\n{self.outputs[step]}\nThe output is:\n{output}"
        )
        return output


@dataclass
class Tutorial:
    """A user who follows a page. Leaving its `with` block reports all outputs that differed.

    Attributes:
        page: The page to follow.
        user: The user who runs the commands.
        replacements: Printed text, such as a port, and the text to type instead.
        tolerance: The relative tolerance of decimal numbers.
        printed: The output of each step so far.
    """

    page: Page
    user: User
    replacements: dict[str, str] = field(default_factory=dict)
    tolerance: float = 0
    printed: dict[str, str] = field(default_factory=dict)

    def __enter__(self) -> Self:
        """Start following the page."""
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_details: object) -> None:
        """Compare each step's output with the page."""
        for step, output in self.printed.items():
            print(f"--- {step}\n{output}")
        different = [
            step
            for step, output in self.printed.items()
            if step in self.page.outputs and not self.page.shows(step, output, self.tolerance)
        ]
        assert error_type or not different, f"the page shows another output for {different}"

    def command(self, step: str) -> str:
        """Return a step's commands, with the replacements."""
        code = self.page.commands[step]
        for printed, typed in self.replacements.items():
            code = code.replace(printed, typed)
        return code

    def run(self, *steps: str, fails: bool = False) -> str:
        """Run steps in one shell, and return the output of the last, which fails if `fails`."""
        script = "".join(f"{self.command(step)}printf '\\f'\n" for step in steps)
        traceback = "Traceback" in self.page.outputs.get(steps[-1], "")
        outputs = self.user.run(script, code=None, traceback=traceback).split("\f")
        assert len(outputs) - 1 == len(steps) - fails, f"{steps}:\n{outputs[-1]}"
        self.printed |= zip(steps, outputs, strict=False)
        return self.printed[steps[-1]]

    @contextmanager
    def running(self, step: str, ready: str) -> Iterator[Path]:
        """Run a step in another terminal; yield its output's file once it contains `ready`."""
        with self.user.running(self.command(step), ready) as log:
            self.printed[step] = log.read_text("utf-8")
            yield log

    @contextmanager
    def running_jobs(self, step: str) -> Iterator[None]:
        """Run a step that starts background jobs, and stop them afterwards."""
        with self.user.running(_WITH_JOBS.format(self.command(step)), "started"):
            yield

    def save(self, path: str) -> None:
        """Save one of the page's files."""
        self.user.run(f"cat > {path}", stdin=self.page.files[path])

    def edit(self, name: str, path: str) -> None:
        """Apply one of the page's diffs, whose hunks are separated by `@@`, to a file."""
        file = self.user.home / path
        for hunk in self.page.edits[name].split("@@\n"):
            old, new = (
                "".join(f"{line[1:]}\n" for line in hunk.splitlines() if not line.startswith(sign))
                for sign in "+-"
            )
            assert file.read_text().count(old) == 1, old
            file.write_text(file.read_text().replace(old, new))
