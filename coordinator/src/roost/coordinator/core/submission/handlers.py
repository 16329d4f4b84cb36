"""Event handlers that run the plan of a submitted or resumed experiment (EXP-060, EXP-068).

Every check runs the steps up to the first that must wait, so a restart only repeats a step.
"""

import base64
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, SetTimer
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.aggregation.strategy_loader import strategy_class
from roost.coordinator.core.effects import FetchInitialModel
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentStopRequested,
    InitialModelArrived,
    InitialModelFetched,
    PreparationTaskChanged,
)
from roost.coordinator.core.experiment import (
    conclusion,
    consent_requests,
    event_handlers,
    next_round,
    phases,
    retention,
    timeouts,
)
from roost.coordinator.core.experiment.published_state import find_model_conflict, state_message
from roost.coordinator.core.experiment.start_requests import ExperimentChange
from roost.coordinator.core.experiment.state import Experiment, Preparing
from roost.coordinator.core.planning.device_consents import lacks_consent
from roost.coordinator.core.planning.device_readiness import (
    FleetSnapshot,
    check_participant_readiness,
    has_all_device_states,
)
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.submission import (
    approvals,
    base_model,
    consents,
    model_creation,
    noise_calibration,
)
from roost.coordinator.core.submission.context import CHECK_INTERVAL_S, TASK, SubmissionContext
from roost.coordinator.core.submission.state import FETCHING, ModelCreation, Submission
from roost.protocol.round.messages import UpdateType
from roost.protocol.round.planning.request_validation import find_experiment_error
from roost.protocol.round.planning.steps import Occasion, PlanRequest, Step, plan_steps
from roost.protocol.round.preparation import (
    Preparation,
    PreparationError,
    PreparationTimeoutError,
    Waiting,
    WaitReason,
)
from roost.protocol.round.submission import without_epsilon
from roost.protocol.round.timeouts import default_timeout_fields, round_timeout_s
from roost.protocol.round.topics import INITIAL_MODEL_CREATOR, quantized_topic, unquantized_topic
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.topics import CANCEL

TIMER: Final[Kind[float]] = Kind("submissions")
"""The timer of the next check, and the kind of volatile state that holds its time."""
VOLATILE: Final = (TIMER, TASK, FETCHING, consent_requests.ASKED)
MAX_TASKS: Final = 10_000
_BATCH_S: Final = 0.1
_BRIEF_INTERVAL_S: Final = 0.5


def on_connected(changes: StateChanges, at: float) -> None:
    """Announce that clients may submit unprepared experiments, and resume the waiting ones."""
    changes.emit(Publish(INITIAL_MODEL_CREATOR.template, b"{}", retain=True, durable=False))
    if _waiting(changes):
        _schedule(changes, at + _BATCH_S)


def on_start_requested(changes: StateChanges, event: ExperimentRequested) -> None:
    """Accept an experiment, and begin its preparation if it needs one."""
    is_complete = event.preparation is None and event.request.epsilon is None
    if is_complete and lacks_consent(event.request, FleetSnapshot.of(changes)):
        event = replace(event, preparation=Preparation(consent_timeout_s=MAX_DEADLINE_S))
    event_handlers.on_start_requested(changes, timeouts.with_default_timeout(changes, event))
    if event.preparation is not None:
        check(changes, event.at)


def resume(changes: StateChanges, resumed: Experiment, at: float) -> None:
    """Run the plan of a resumed experiment, and then request its next round.

    A survey needs the model's schema, so `table_checks` plans again once it has read the model.
    """
    experiment = replace(resumed, is_resuming=True)
    earlier = changes.require(kinds.EXPERIMENT, resumed.experiment_id).request
    request = resumed.request
    # With `at_least`, each round waits for its devices anyway.
    must_ask = request.at_least is None and lacks_consent(request, FleetSnapshot.of(changes))
    plan = plan_steps(
        PlanRequest.of(
            Occasion.RESUME, dict(request), earlier=earlier, consent="first" if must_ask else None
        )
    )
    change: ExperimentChange
    if plan.steps:
        waiting = Waiting(reason=(WaitReason.DEVICES if must_ask else WaitReason.ROW_COUNT).value)
        phase = Preparing(Submission(Preparation(), waiting, steps=plan.steps))
        change = phases.enter(next_round.continue_from_rollback(experiment), phase), ()
        _schedule(changes, at)
    else:
        change = next_round.request_next_round(experiment, at, FleetSnapshot.of(changes))
    retention.republish_record(changes, change[0])
    event_handlers.apply_change(changes, change, at)


def on_stop_requested(changes: StateChanges, event: ExperimentStopRequested) -> None:
    """Stop an experiment, and cancel the tasks that prepare it."""
    before = changes.get(kinds.EXPERIMENT, event.experiment_id)
    event_handlers.on_stop_requested(changes, event)
    if (
        before
        and before.submission
        and changes.require(kinds.EXPERIMENT, event.experiment_id).status.final
    ):
        _cancel_tasks(SubmissionContext(changes, before, event.at))


def on_task_changed(changes: StateChanges, event: PreparationTaskChanged) -> None:
    """Record a task's state. A delivery can end before its experiment is submitted."""
    if len(tasks := changes.all(TASK)) >= MAX_TASKS:
        changes.put(TASK, next(iter(tasks)), None)
    changes.put(TASK, event.task.task_id, event)


def on_model_arrived(changes: StateChanges, event: InitialModelArrived) -> None:
    """Fetch an initial model, if an experiment awaits it from this device."""
    for _, creation in _awaiting_model(changes, event.order_id):
        if creation.device == event.sender and not changes.get(FETCHING, event.order_id):
            changes.put(FETCHING, event.order_id, event.sender)
            changes.emit(
                FetchInitialModel(
                    event.order_id,
                    base64.b64encode(event.payload).decode(),
                    event.manifest,
                    creation.replaces,
                )
            )


def on_model_fetched(changes: StateChanges, event: InitialModelFetched) -> None:
    """Record that an initial model is cached, or why it is not."""
    changes.put(FETCHING, event.order_id, None)
    for experiment, creation in _awaiting_model(changes, event.order_id):
        context = SubmissionContext(changes, experiment, event.at)
        model_creation.record_fetch(context, creation, event)
        changes.put(kinds.EXPERIMENT, experiment.experiment_id, context.experiment)


def check_soon(changes: StateChanges, at: float) -> None:
    """Bring the next check forward, if any experiment waits. A burst of events causes one check."""
    if (changes.get(TIMER, "") or at) > at + _BATCH_S:
        _schedule(changes, at + _BATCH_S)


def check(changes: StateChanges, at: float) -> None:
    """Take the next step of every waiting experiment."""
    changes.put(TIMER, "", None)
    if (
        changes.get(kinds.MODEL_INDEX, "") is not None
        and changes.get(kinds.CONNECTION, "") is not None
    ):
        for experiment in _waiting(changes):
            _advance(SubmissionContext(changes, experiment, at))
    if waiting := _waiting(changes):
        is_counting = any(run.submission and run.submission.row_count for run in waiting)
        is_brief = is_counting or not has_all_device_states(changes)
        _schedule(changes, at + (_BRIEF_INTERVAL_S if is_brief else CHECK_INTERVAL_S))


def _schedule(changes: StateChanges, due: float) -> None:
    changes.put(TIMER, "", due)
    changes.emit(SetTimer(TIMER, due, durable=False))


def _waiting(changes: StateChanges) -> list[Experiment]:
    return [run for run in changes.all(kinds.EXPERIMENT).values() if run.submission]


def _awaiting_model(changes: StateChanges, order_id: str) -> list[tuple[Experiment, ModelCreation]]:
    return [
        (run, creation)
        for run in _waiting(changes)
        if run.submission
        and (creation := run.submission.creation)
        and creation.order_id == order_id
        and creation.digest is None
    ]


def _advance(context: SubmissionContext) -> None:
    changes, before, at = context.changes, context.experiment, context.at
    try:
        is_prepared = _prepare(context)
    except PreparationError as error:
        if isinstance(error, PreparationTimeoutError):
            context.update_waiting(timed_out=True)
        _cancel_tasks(context)
        event_handlers.apply_change(changes, conclusion.fail(context.experiment, str(error)), at)
        return
    if is_prepared:
        prepared = replace(context.experiment, message=None, restored_uri=None)
        change = (
            next_round.request_next_round(prepared, at, context.fleet)
            if prepared.is_resuming
            else event_handlers.begin(changes, prepared, at)
        )
        event_handlers.apply_change(changes, change, at)
    elif context.experiment != before:
        changes.put(kinds.EXPERIMENT, before.experiment_id, context.experiment)
        changes.emit(state_message(context.experiment, changes.retention.expiry_s))


def _prepare(context: SubmissionContext) -> bool:
    """Take all steps that are possible now, and return whether round 1 can start."""
    if context.submission.row_count is not None:
        return noise_calibration.await_row_count(context, context.submission.row_count)
    if context.submission.creation is not None:
        model_creation.advance(context, context.submission.creation)
    if context.submission.creation is not None:
        return False
    submission = context.submission
    steps = submission.steps or Submission.of(context.preparation, context.request).steps
    if context.preparation.project is None:
        context.devices = _list_devices(context)
        if not context.devices:
            return False
    if not all(_STEPS[step](context) for step in steps):
        return False
    if not context.experiment.is_resuming:
        _complete_request(context)
    return True


def _count_rows(context: SubmissionContext) -> bool:
    if not context.experiment.is_resuming:
        _complete_request(context)
    noise_calibration.start_row_count(context)
    return False


_STEPS: Final[Mapping[Step, Callable[[SubmissionContext], bool]]] = {
    Step.AWAIT_APPROVALS: approvals.await_approvals,
    Step.AWAIT_CONSENT: consents.await_consent,
    Step.CREATE_MODEL: base_model.create_missing_model,
    Step.COMPARE_MODEL: base_model.compare_model,
    Step.COUNT_ROWS: _count_rows,
}
"""The function that advances each step, and returns whether the step is done."""


def _list_devices(context: SubmissionContext) -> list[str]:
    """Return the participants of an experiment without a project; none until they are known."""
    request = context.request
    if request.among is None:
        return list(request.participants)
    if not context.fleet.is_complete:
        return []
    unconditional = request.model_copy(update={"idle": None, "on_power": None, "choose": None})
    reasons = check_participant_readiness(unconditional, context.fleet)
    return [name for name, reason in reasons.items() if reason is None] or list(reasons)


def _complete_request(context: SubmissionContext) -> None:
    """Fill in the fields that depend on the model, and validate them before anything is spent."""
    base = base_model.select_base(context)
    if context.preparation.project or context.preparation.consent_timeout_s is not None:
        approvals.restrict_participants(context)
    request, defaults = context.request, context.preparation.defaults
    is_quantized = unquantized_topic(request.model_uri) != request.model_uri
    context.update_request(model_uri=quantized_topic(base.topic) if is_quantized else base.topic)
    if "timeout_s" in defaults:
        deadline_s = None if "deadline_s" in defaults else request.deadline_s
        fields = default_timeout_fields(
            base.size,
            round_timeout_s(request.work_s or 0.0),
            deadline_s=deadline_s,
            is_summed=request.update_type is UpdateType.SUM,
            waits=bool(request.timeout_is_default),
        )
        context.update_request(**{"deadline_s": deadline_s, **fields})
    context.store_request()
    experiment = context.experiment = replace(context.experiment, model_uri=base.topic)
    others = (
        run
        for name, run in context.changes.all(kinds.EXPERIMENT).items()
        if name != request.experiment_id
    )
    problem = find_experiment_error(without_epsilon(context.request), strategy_class)
    if problem := problem or find_model_conflict(experiment, others):
        raise PreparationError(problem)


def _cancel_tasks(context: SubmissionContext) -> None:
    if context.submission.creation is not None:
        model_creation.release(context, context.submission.creation)
    if context.preparation.project is not None:
        model_creation.send_task_request(context, CANCEL, context.preparation.project.task_id)
