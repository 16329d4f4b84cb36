"""Record the README's animation: ``python scripts/readme_animation.py``. It needs ``make torch``.

The script simulates the PyTorch example and replays its output, line by line, as an animated SVG.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
EXAMPLE: Final = ROOT / "examples" / "pytorch" / "digits_federated.py"
IMAGE: Final = ROOT / "docs" / "images" / "simulation.svg"
COMMAND: Final = "roost try train.py --devices 4 --rounds 8"
COLUMNS: Final = 104
LINE_S: Final = 0.5
HOLD_S: Final = 5
LINE_HEIGHT: Final = 19


def record() -> list[str]:
    """Run the command in an empty directory, and return the lines that a terminal would show."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    with tempfile.TemporaryDirectory() as directory:
        shutil.copy(EXAMPLE, Path(directory, "train.py"))
        result = subprocess.run(  # noqa: S603 - the project's own command
            COMMAND.split(),
            cwd=directory,
            env={**os.environ, "PATH": path, "PYTHONUNBUFFERED": "1"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            check=False,
        )
    if result.returncode:
        sys.exit(f"`{COMMAND}` failed:\n{result.stdout}")
    output = result.stdout.replace(directory + os.sep, "").splitlines()
    rows = (row for line in output for row in textwrap.wrap(line, COLUMNS) or [""])
    return [f"$ {COMMAND}", *rows]


def animate(lines: Sequence[str]) -> str:
    """Return an SVG that reveals the lines in a loop, or shows all of them if motion is off."""
    duration = len(lines) * LINE_S + HOLD_S
    width, height = COLUMNS * 9, (len(lines) + 1) * LINE_HEIGHT + 8
    styles, rows = "", ""
    for index, line in enumerate(lines):
        shown_at = index * LINE_S / duration
        styles += (
            f"@keyframes l{index} {{ 0% {{ opacity: 0 }} {shown_at:.1%} {{ opacity: 1 }} }} "
            f"#l{index} {{ animation: l{index} {duration}s step-end infinite }}\n"
        )
        y = (index + 1) * LINE_HEIGHT + 8
        rows += f'<text id="l{index}" x="16" y="{y}">{escape(line)}</text>\n'
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
        f'viewBox="0 0 {width} {height}" xml:space="preserve">\n<style>\n'
        "text { font: 14px Menlo, Consolas, monospace; fill: #e6edf3; white-space: pre }\n"
        "#l0 { fill: #7ee2b8 }\n"
        f"@media (prefers-reduced-motion: no-preference) {{\n{styles}}}\n</style>\n"
        f'<rect width="100%" height="100%" rx="8" fill="#161b22"/>\n{rows}</svg>\n'
    )


if __name__ == "__main__":
    IMAGE.write_text(animate(record()), encoding="utf-8")
