"""What happens for each task before the script goes on: it may be asked for its cost alone."""

import os
import sys
from pathlib import Path
from typing import NoReturn

from roost.train.errors import Misused
from roost.train.joining import may_join
from roost.train.privacy import not_private, write_cost
from roost.train.silence import SILENCE
from roost.train.sources import Project
from roost.train.tasks import Task

_PLAIN = "this order adds no noise: order it with --epsilon"
_TOP_K = "cannot combine differential privacy with top-k sparsification; use --update-type I8"
_STEPS = "cannot combine differential privacy with time-based work; leave out --work (`steps`)"
_FIRST = (
    "a script's first model may be made from the data: publish one that is not, with `roost model "
    "push FILE --name PROGRAM`"
)


def begin_task(task: Task) -> None:
    """Fall silent for a private round, or end the process where the task wants no more."""
    try:
        if task.is_asked or task.privacy is not None:
            _check_private(task)
    except Misused as problem:
        _end(str(problem))
    if task.is_asked:
        write_cost(task.outputs, task.privacy)
        _end(None)
    if task.privacy is None:
        SILENCE.end()
    else:
        SILENCE.begin()


def _check_private(task: Task) -> None:
    """Make sure, as far as the order and the script's text tell, that the task can be private."""
    # Processes that the script starts come here, too.
    if not task.is_asked and not (task.outputs / "cost").exists():
        write_cost(task.outputs, None)
    if task.is_asked and task.wants_first:
        raise Misused(_FIRST)
    if task.privacy is None:
        raise Misused(_PLAIN)
    if task.is_asked and task.env.get("UPDATE_TYPE", "").startswith("topk"):
        raise Misused(_TOP_K)
    if task.is_asked and task.env.get("STEPS"):
        raise Misused(_STEPS)
    script = Path(sys.argv[0])
    folder = script.resolve().parent
    if script.suffix == ".py" and script.is_file() and str(folder) in sys.path:
        project = Project(folder)
        if not may_join(script, script.read_bytes(), project, frozenset({"private"})):
            raise Misused(not_private(f"{script.name} adds no noise"))


def _end(problem: str | None) -> NoReturn:
    """End at once: no script may catch that, and go on to its data."""
    if problem is not None:
        SILENCE.end_for_errors()
        sys.stderr.write(f"{problem}\n")
        sys.stderr.flush()
    os._exit(problem is not None)
