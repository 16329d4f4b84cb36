"""The experiment and the objective that apply to a round (EXP-025)."""

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.round.code_agreement import code_reports
from roost.coordinator.core.round.context import RoundContext
from roost.wire.ids import DERIVED_SEPARATOR


def experiment_of(context: RoundContext) -> Experiment | None:
    """Return the experiment that is waiting for a round, or None for a single round."""
    round_id = context.round.round_id
    experiment = context.changes.get(kinds.EXPERIMENT, round_id.rpartition(DERIVED_SEPARATOR)[0])
    return experiment if experiment and experiment.current_round == round_id else None


def declared_objective(context: RoundContext) -> str | None:
    """Return the experiment's stored objective, or else the one that a round's scripts agree on."""
    if (experiment := experiment_of(context)) and experiment.results.objective:
        return experiment.results.objective
    declared = {report.objective for report in code_reports(context).values() if report} - {None}
    return declared.pop() if len(declared) == 1 else None
