"""Conversion of a Jupyter notebook into a training script."""

import ast
import json
import re
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.simulation.sources import Sources, with_imports

_IGNORED_MAGIC: Final = re.compile(
    r"^([ \t]*)(?:%(?:matplotlib|load_ext|reload_ext|autoreload|config|%time|%capture)"
    r"|[%!](?:pip|conda|uv))\b.*",
    re.MULTILINE,
)
_DISPLAY: Final = "display = print"


def read_notebook(file: Path) -> Sources:
    """Join a notebook's code cells, without the magics for display and for installing packages.

    Raises:
        UsageError: If it is not a notebook, or a cell is not plain Python.
    """
    try:
        cells = json.loads(file.read_bytes())["cells"]
        code = ["".join(cell["source"]) if cell["cell_type"] == "code" else "" for cell in cells]
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise UsageError(f"cannot read {file} as a Jupyter notebook: {error}") from error
    parts = [
        f"# Cell {number}\n{_to_python(cell, f'cell {number} of {file}')}\n"
        for number, cell in enumerate(code, 1)
        if cell.strip()
    ]
    text = "\n".join(parts)
    future = re.compile(r"^from __future__ import .*\n", re.MULTILINE)
    text = f"{''.join(future.findall(text))}{_DISPLAY}\n\n{future.sub('', text)}"
    entry = f"{file.stem}-notebook.py"  # It cannot hide a module with the notebook's name.
    return Sources(entry, with_imports(entry, text.encode(), file.parent))


def _to_python(cell: str, where: str) -> str:
    problem = ""
    for text in (cell, _IGNORED_MAGIC.sub(r"\1pass", cell)):
        try:
            ast.parse(text)
        except SyntaxError as error:
            problem = f"{(error.text or '').strip()!r}: {error.msg}"
        else:
            return text
    raise UsageError(
        f"{where} is not plain Python ({problem}); replace IPython magics and shell commands, or "
        "call `roost.simulation.simulate` with a function in the notebook"
    )
