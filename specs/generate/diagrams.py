"""State diagrams (SVG) from the transition tables of the services' cores.

The services are imported by name, and only when a diagram is drawn: nothing else here needs them.
"""

import hashlib
import json
import shutil
import subprocess
import textwrap
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from specs.generate import held_task

END: Final = "[*]"
_STYLE: Final = """
graph [bgcolor=white, pad=0.2, nodesep=0.4, ranksep=0.3]
node [shape=box, style="rounded,filled", color="#0b7153", fillcolor="#e3f3ec", fontname=Helvetica]
edge [color="#666666", fontname=Helvetica, fontsize=11]
"""


@dataclass(frozen=True, slots=True)
class Row:
    """One transition of a state machine: source state, trigger and target state."""

    source: str
    why: str
    target: str


def image_path(name: str) -> Path:
    """Return the path of the named state machine's image, relative to ``specs/``."""
    return Path("generated", "diagrams", "-".join(name.split()[1:]) + ".svg")


def diagram(name: str) -> str:
    """Return the named state machine as Markdown: its image, and a table of its transitions."""
    lines = [f"![The states of {name}]({image_path(name).as_posix()})", ""]
    lines += ["| From | To | When |", "| --- | --- | --- |"]
    sources: dict[tuple[str, str], list[str]] = {}
    for states, triggers in _arrows(MACHINES[name]()).items():
        source, target = ("(none)" if state == END else f"`{state}`" for state in states)
        sources.setdefault((target, " / ".join(triggers)), []).append(source)
    for (target, when), names in sources.items():
        lines.append(f"| {', '.join(names)} | {target} | {when} |")
    return "\n".join(lines)


def image(rows: Iterable[Row], stored: Path) -> str:
    """Return a state machine as SVG, reusing the stored image if it shows the same transitions.

    Layouts differ between Graphviz versions, so an image records the digest of its source, and
    only a change to a state machine needs Graphviz.
    """
    source = _dot_source(rows)
    stamp = f"<!-- source sha256:{hashlib.sha256(source.encode()).hexdigest()} -->\n"
    if stored.exists() and (svg := stored.read_text(encoding="utf-8")).endswith(stamp):
        return svg
    if (dot := shutil.which("dot")) is None:
        raise SystemExit(
            f"{stored} is stale: install Graphviz (Debian: apt install graphviz), "
            "then run `python -m specs.generate`"
        )
    return subprocess.check_output([dot, "-Tsvg"], input=source, encoding="utf-8") + stamp  # noqa: S603 - fixed arguments


def _arrows(rows: Iterable[Row]) -> dict[tuple[str, str], list[str]]:
    """Group the distinct triggers by source and target state."""
    arrows: dict[tuple[str, str], list[str]] = {}
    for row in dict.fromkeys(rows):
        arrows.setdefault((row.source, row.target), []).append(row.why)
    return arrows


def _dot_source(rows: Iterable[Row]) -> str:
    """Return the Graphviz source of a state machine that starts at the first row's source."""
    arrows = _arrows(rows)
    sources = [source for source, _ in arrows]
    point = "[shape=point, width=0.15, color=black, fillcolor=black]"
    lines = [_STYLE, f"_start {point}"]
    if sources[0] != END:
        lines.append(f'_start -> "{sources[0]}"')
    for (source, target), triggers in arrows.items():
        if target == END:
            lines.append(f"_end {point} [peripheries=2]")
        elif target not in sources:
            lines.append(f'"{target}" [peripheries=2]')
        label = textwrap.fill(triggers[0], 22) + (" ..." if triggers[1:] else "")
        tail, head = source.replace(END, "_start"), target.replace(END, "_end")
        lines.append(f'"{tail}" -> "{head}" [label={json.dumps(label, ensure_ascii=False)}]')
    return "digraph states {" + "\n".join(lines) + "}"


def _of_rows(module: str) -> list[Row]:
    """Read a table of rows with ``source``, ``target`` and ``about``."""
    table = import_module(module).TRANSITIONS
    return [Row(str(row.source), row.about, str(row.target)) for row in table]


def _of_mapping(module: str) -> list[Row]:
    """Read a table of the form ``{source: {trigger: target}}``."""
    table: Mapping[Any, Mapping[Any, Any]] = import_module(module).TRANSITIONS
    return [
        Row(str(source), str(trigger), str(target))
        for source, targets in table.items()
        for trigger, target in targets.items()
    ]


def _of_proplet() -> list[Row]:
    """Derive the proplet's transitions by running each action in its table."""
    return [Row(source, why, target or END) for source, why, target in held_task.walk()]


MACHINES: Final[Mapping[str, Callable[[], list[Row]]]] = {
    "a task": lambda: _of_rows("roost.manager.core.task.model"),
    "a held task": _of_proplet,
    "a round": lambda: _of_mapping("roost.coordinator.core.round.lifecycle"),
    "an experiment": lambda: _of_mapping("roost.coordinator.core.experiment.phases"),
}
"""State machines by diagram name."""
