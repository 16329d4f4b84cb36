"""The experiment's transition table, which is the only way to change its phase (EXP-080).

The state diagram is generated from the table.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final, TypeVar

from roost.coordinator.core.errors import IllegalTransitionError
from roost.coordinator.core.experiment.state import Experiment, Phase, Waiting

MAX_HISTORY: Final = 12
_Phase = TypeVar("_Phase", bound=Phase)

_NEXT_ROUND: Final = {"next round must wait": "waiting", "next round": "training"}
_CONCLUSION: Final = {
    "final version not evaluated": "final evaluation",
    "baselines requested": "local baselines",
    "nothing remains": "ended",
}
_AFTER_ROUND: Final = {
    **_NEXT_ROUND,
    "evaluation due": "evaluating",
    "promotion due": "comparing",
    **_CONCLUSION,
}
_END_OF_CHECK: Final = {"check ended": "waiting"}
TRANSITIONS: Final[Mapping[str, Mapping[str, str]]] = {
    "received": {"submitted": "preparing", **_NEXT_ROUND, "rejected": "ended"},
    "preparing": {**_NEXT_ROUND, "failed or stopped": "ended"},
    "waiting": {"time and devices ready": "training", "tables due": "reading", **_CONCLUSION},
    "reading": {"survey planned": "surveying", "dictionary planned": "extending", **_END_OF_CHECK},
    "surveying": {"devices replied": "extending", **_END_OF_CHECK},
    "extending": {"new class or category": "publishing", **_END_OF_CHECK},
    "publishing": _END_OF_CHECK,
    "training": _AFTER_ROUND,
    "evaluating": _AFTER_ROUND,
    "comparing": {**_NEXT_ROUND, "next score": "comparing", **_CONCLUSION},
    "final evaluation": _CONCLUSION,
    "local baselines": {"next step": "local baselines", "last step ended": "ended"},
    "ended": {
        "resumed with new devices": "preparing",
        "resumed, must wait": "waiting",
        "resumed": "training",
    },
}
"""For each phase, the phases that may follow it, by cause."""


def enter(experiment: Experiment, phase: Phase, round_id: str | None = None) -> Experiment:
    """Return the experiment in its next phase, with `round_id` as its current round if given.

    Raises:
        IllegalTransitionError: If the table does not allow the move.
    """
    if phase.name not in TRANSITIONS[experiment.phase.name].values():
        raise _illegal(experiment, f"cannot go from {experiment.phase.name} to {phase.name}")
    history = (*experiment.history, f"{phase.name} {round_id}" if round_id else phase.name)
    return replace(
        experiment,
        phase=phase,
        history=history[-MAX_HISTORY:],
        current_round=round_id or experiment.current_round,
    )


def leave_table_check(experiment: Experiment) -> Experiment:
    """Return the experiment waiting again if it is checking its tables, and otherwise unchanged."""
    return enter(experiment, Waiting()) if experiment.table_check else experiment


def update(experiment: Experiment, phase: Phase) -> Experiment:
    """Return the experiment with new values for the fields of its current phase.

    Raises:
        IllegalTransitionError: If `phase` is another phase.
    """
    expect(experiment, type(phase))
    return replace(experiment, phase=phase)


def expect(experiment: Experiment, kind: type[_Phase]) -> _Phase:
    """Return the experiment's phase, which must be of the given kind.

    Raises:
        IllegalTransitionError: If it is in another phase.
    """
    if not isinstance(experiment.phase, kind):
        raise _illegal(experiment, f"is {experiment.phase.name}, but must be {kind.__name__}")
    return experiment.phase


def _illegal(experiment: Experiment, problem: str) -> IllegalTransitionError:
    history = ", ".join(experiment.history) or "none"
    return IllegalTransitionError(
        f"experiment {experiment.experiment_id} {problem}; its history: {history}"
    )
