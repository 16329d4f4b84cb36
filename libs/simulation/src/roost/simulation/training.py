"""Running a simulation's rounds without printing them."""

from collections.abc import Callable
from functools import partial
from typing import Final

from roost.client.errors import RoostError
from roost.client.formatting.notices import NoticePrinter, format_failure
from roost.client.state.watch import experiment_changes, subscribe_experiment
from roost.client.training_requests import publish_request
from roost.protocol.round.messages import ExperimentStatus, RoundComplete
from roost.simulation.round_failures import explain_failure
from roost.simulation.runner import SimulationRun
from roost.wire.notes import Note, NoteCallback

_ANSWER_S: Final = 60.0


def train_rounds(
    run: SimulationRun, note: NoteCallback, on_round: Callable[[RoundComplete], None] | None
) -> str:
    """Run the rounds, report their warnings, and return the final model's topic."""
    connection, config = run.connection, run.config
    request, _ = run.prepare()
    notices = NoticePrinter(note, request.notices, warnings_only=True)
    subscribe_experiment(connection, request.experiment_id)
    start, end = partial(publish_request, connection, request), None
    for change in experiment_changes(
        connection, request.experiment_id, _ANSWER_S, order=start, tell=note
    ):
        if not isinstance(change, RoundComplete):
            notices.show_experiment(end := change)
        elif run.record_round(change) and change.measure_on is None:
            notices.show(change.notices, change.verdicts)
            faults = [format_failure(failure) for failure in change.device_failures]
            if change.model_topic is None:
                summary = "; ".join(
                    [f"round {change.round_id} failed: {change.message}", *faults[:3]]
                )
                raise RoostError(explain_failure(connection, config, change)[0] or summary)
            for text in faults:
                note(Note.warning(text))
            if on_round is not None:
                on_round(change)
    assert end is not None
    if end.state is not ExperimentStatus.COMPLETED or end.model_topic is None:
        raise RoostError(f"the experiment ended early: {end.message or end.state}")
    return end.model_topic
