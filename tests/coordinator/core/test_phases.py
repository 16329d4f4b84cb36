"""The experiment's transition table drives its phases (EXP-080)."""

import ast
from pathlib import Path
from typing import get_args

import pytest
from roost.coordinator import core
from roost.coordinator.core.errors import IllegalTransitionError
from roost.coordinator.core.experiment import phases
from roost.coordinator.core.experiment.state import Evaluating, Phase, Received

from .test_resume import SCORE, evaluate, play, resume, started


def test_table_has_a_row_for_each_phase_and_reaches_all_but_the_first():
    literals = (kind.__dataclass_fields__["name"].type for kind in get_args(Phase))
    names = {name for literal in literals for name in get_args(literal)}
    assert set(phases.TRANSITIONS) == names
    assert {to for row in phases.TRANSITIONS.values() for to in row.values()} == names - {
        "received"
    }


def test_history_lists_the_phases_with_their_rounds():
    """The history records training, evaluation, the end and a resume in sequence (EXP-080)."""
    fleet = play(started(rounds=1, evaluate_every=1), evaluation=SCORE)
    evaluate(fleet)
    resume(fleet, rounds=2)
    assert fleet.states.get("experiment", "e").history == (
        "training e:0001",
        "evaluating e:0001.evaluation",
        "ended",
        "training e:0002",
    )


def test_move_that_the_table_lacks_raises_with_the_history(monkeypatch):
    """An illegal transition's error names both phases and the earlier ones (EXP-080)."""
    fleet = play(started(rounds=2))
    monkeypatch.setitem(phases.TRANSITIONS, "training", {"next round": "training"})
    history = "training e:0001, training e:0002"
    with pytest.raises(IllegalTransitionError, match=f"from training to ended.*{history}"):
        play(fleet)


@pytest.mark.parametrize(("move", "phase"), [(phases.update, Evaluating), (phases.enter, Received)])
def test_phase_cannot_change_in_any_other_way(move, phase):
    with pytest.raises(IllegalTransitionError, match="its history: training e:0001"):
        move(started().states.get("experiment", "e"), phase())


def test_only_the_table_module_assigns_a_phase():
    """No core module but `phases.py` passes `phase=`, so none bypasses the table (EXP-080)."""
    writers = {
        path.name
        for path in Path(core.__file__).parent.rglob("*.py")
        if "phase=" in (source := path.read_text(encoding="utf-8"))
        and any(getattr(node, "arg", None) == "phase" for node in ast.walk(ast.parse(source)))
    }
    assert writers == {"phases.py"}
