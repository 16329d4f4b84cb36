"""The plan of a scheduled or a resumed round of a table model (TABLE-073).

The coordinator reads the model and derives the plan. If a survey or the devices' dictionary shows a
new class, category or scale, it publishes an extended version, from which the round starts.
A check that fails or times out never prevents the round. A check that an outage interrupts is
repeated, because its failure would reveal nothing about the model or the devices.
"""

import hashlib
import json
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.chassis.effects import Effect, Publish, note
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import ExtendModel
from roost.coordinator.core.events import TableModelChecked, TableSurveyAnswered
from roost.coordinator.core.experiment import fedbuff, next_round, phases
from roost.coordinator.core.experiment.extension_steps import choose_default_steps
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.participant_selection import RECONNECT_S
from roost.coordinator.core.experiment.start_requests import ExperimentChange, retry_timer
from roost.coordinator.core.experiment.state import Experiment, TableCheck
from roost.coordinator.core.model import ancestry, privacy_spend, rollbacks
from roost.coordinator.core.model.state import ModelPublication
from roost.coordinator.core.planning.device_readiness import is_available
from roost.coordinator.core.planning.removed_devices import list_removed
from roost.coordinator.core.round.privacy_accounting import add_spend, total_spend
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.initial_model import build_creation_request
from roost.protocol.round.messages import ModelIndex, ModelVersion, RefitPart
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.model_types.survey import CATEGORIES_HYPERPARAM, select_surveying_images
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.planning.base_version import follow_extensions
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.steps import Occasion, PlanRequest, Step, plan_steps
from roost.protocol.round.privacy import DEFAULT_DELTA, subtract_mechanisms
from roost.protocol.round.publish_ids import EXTEND
from roost.protocol.round.published_dictionaries import (
    AnnouncedDictionary,
    find_announced_dictionary,
)
from roost.protocol.round.topics import INITIAL_MODEL_START, model_name
from roost.protocol.task.runtimes import can_run_image
from roost.wire.notes import INFO
from roost.wire.requester import analyst_name, attributed_topic, sender_properties

STEP_TIMEOUT_S: Final = 120.0
MAX_REPEATS: Final = 3
"""The limit for repeating an interrupted check, so that an unstable link cannot block the round."""
CHECK_PREFIX: Final = f"{EXTEND}-"
"""The start of a check's id, which is also that of its survey and of the version it publishes."""
_SURVEY_HYPERPARAM: Final = "roost.survey"
_STATISTICS_HYPERPARAM: Final = "roost.statistics"


@dataclass(frozen=True, slots=True)
class Survey:
    """The progress of a survey. It is not stored: after a restart, the check begins again.

    Attributes:
        launch: The request for its tasks, which is repeated until one replies.
        pending: The devices that have neither replied nor failed.
        replies: The JSON text of each reply, by device.
    """

    launch: Publish
    pending: frozenset[str]
    replies: tuple[tuple[str, str], ...] = ()


SURVEY: Final[Kind[Survey]] = Kind("table_survey")
"""The running survey, by experiment id."""


def start_when_due(changes: StateChanges, change: ExperimentChange, at: float) -> ExperimentChange:
    """Begin the check that the next round has requested, or forget one that has ended."""
    experiment, check = change[0], change[0].table_check
    if check is not None and not check.check_id:
        return _begin(changes, experiment, at)
    if check is None and changes.get(SURVEY, experiment.experiment_id) is not None:
        changes.put(SURVEY, experiment.experiment_id, None)
    return change


def find_experiment(changes: StateChanges, check_id: str) -> Experiment | None:
    """Return the experiment that is running a check, or None if that check has ended."""
    for experiment in changes.all(kinds.EXPERIMENT).values():
        if experiment.table_check and experiment.table_check.check_id == check_id:
            return experiment
    return None


def _index(changes: StateChanges) -> ModelIndex:
    return changes.get(kinds.MODEL_INDEX, "") or ModelIndex()


def _check_of(experiment: Experiment) -> TableCheck:
    return phases.expect(experiment, TableCheck)


def _begin(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    experiment = _adopt_extension(changes, next_round.continue_from_rollback(experiment), at)
    base = _index(changes).find(experiment.model_uri)
    if base is None or type_of_version(base).extension is None:
        return _start_round(changes, experiment, at)
    identity = f"{experiment.current_round} {base.topic} {at}".encode()
    check_id = CHECK_PREFIX + hashlib.sha256(identity).hexdigest()[:16]
    check = replace(_check_of(experiment), check_id=check_id, base=base)
    effect = ExtendModel(check_id, base.topic, base.digest, base.sha256)
    return _step(experiment, check, at, effect)


def _begin_again(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    earlier = _check_of(experiment)
    check = TableCheck(earlier.training, repeats=earlier.repeats)
    return _begin(changes, phases.enter(phases.leave_table_check(experiment), check), at)


def _is_interrupted(changes: StateChanges, experiment: Experiment) -> bool:
    """Return whether a check must be repeated, because the connection ended during its step."""
    check, connection = _check_of(experiment), changes.get(kinds.CONNECTION, "")
    is_lost = check.name == "surveying" and changes.get(SURVEY, experiment.experiment_id) is None
    was_cut = connection is None or connection.connected_at + STEP_TIMEOUT_S > check.deadline
    return (is_lost or was_cut) and check.repeats < MAX_REPEATS


def _repeat(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    """Repeat an interrupted check, once the coordinator knows the models and the devices again."""
    check, connection = _check_of(experiment), changes.get(kinds.CONNECTION, "")
    has_index = changes.get(kinds.MODEL_INDEX, "") is not None
    known, removed = changes.all(kinds.PROPLET), list_removed(changes)
    expected = (name for name in _list_devices(experiment) if name not in removed)
    are_back = all(name in known and not known[name].offline for name in expected)
    wait_s = STEP_TIMEOUT_S
    if connection and connection.settled and has_index:
        wait_s = 0.0 if are_back else RECONNECT_S
    if connection is None or at < connection.connected_at + wait_s:
        return experiment, (retry_timer(experiment, at),)
    check = replace(check, repeats=check.repeats + 1)
    if check.name == "publishing":  # The version is sent again until the index lists it.
        return _step(experiment, check, at)
    return _begin_again(changes, phases.update(experiment, check), at)


def _step(
    experiment: Experiment, check: TableCheck, at: float, *effects: Effect
) -> ExperimentChange:
    move = phases.update if check.name == experiment.phase.name else phases.enter
    after = move(experiment, replace(check, deadline=at + STEP_TIMEOUT_S))
    return after, (*effects, retry_timer(experiment, at))


def _start_round(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    """Request the round, unless a user has chosen another base version during the check."""
    check = _check_of(experiment)
    if check.base and (experiment.restored_uri or experiment.model_uri != check.base.topic):
        return _begin_again(changes, experiment, at)
    changes.put(SURVEY, experiment.experiment_id, None)
    after, training = _adopt_extension(changes, experiment, at), check.training
    if check.is_extended:
        training = replace(training, default_steps=choose_default_steps(changes, after))
    return next_round.start_training(phases.leave_table_check(after), training, at)


def _adopt_extension(changes: StateChanges, experiment: Experiment, at: float) -> Experiment:
    """Continue from the base version's extension, if the coordinator or a user published one."""
    index = _index(changes)
    base = index.find(experiment.model_uri)
    extended = index.find(follow_extensions(index, experiment.model_uri, experiment.requester))
    if base is None or extended is None or extended == base:
        return experiment
    spend = subtract_mechanisms(total_spend(changes, base), total_spend(changes, extended))
    add_spend(changes, extended.topic, spend)
    if extended.topic == experiment.extended_uri:  # Its last candidate was rejected.
        return replace(experiment, model_uri=extended.topic)
    if last := fedbuff.last_training_round(changes, experiment, at):
        fedbuff.cancel_stragglers(last)
    # Earlier scores were measured without the extension, so later ones cannot be compared to them.
    results = replace(experiment.results, best=None, majority=0, skipped=None, last_tested=None)
    experiment = _with_class_count(experiment, 0)  # It is unknown until the next check.
    return next_round.continue_from_rollback(
        replace(
            experiment, restored_uri=extended.topic, extended_uri=extended.topic, results=results
        )
    )


def on_model_checked(
    changes: StateChanges, experiment: Experiment, event: TableModelChecked
) -> ExperimentChange | None:
    """Survey the devices, publish the extended model, or start the round. None if ignored."""
    check, at = _check_of(experiment), event.at
    if check.name != ("extending" if event.had_surveys else "reading"):
        return None
    if _is_interrupted(changes, experiment):
        return None
    assert check.base is not None
    if event.digest is not None:
        _publish(changes, experiment, check.base, event.digest, at)
        check = replace(check, summary=event.summary, is_extended=event.is_extended)
        return _step(experiment, replace(check, name="publishing"), at)
    if event.problem is not None:
        experiment = _with_advice(experiment, event.problem)
        return _start_round(changes, _warn(changes, experiment, event.problem), at)
    can_change = event.classes or event.extensible_inputs or _rescales(experiment, event)
    if event.had_surveys or not can_change:
        return _start_round(changes, experiment, at)
    experiment = phases.update(experiment, replace(check, is_extended=event.is_extended))
    return _run_plan(changes, experiment, event)


def _rescales(experiment: Experiment, model: TableModelChecked | None = None) -> bool:
    """Return whether an experiment takes the present rows' scales, and its `model` has any."""
    is_wanted = RefitPart.SCALES in (experiment.request.refit or ())
    return is_wanted and (model is None or model.has_scales)


def _run_plan(
    changes: StateChanges, experiment: Experiment, event: TableModelChecked
) -> ExperimentChange:
    """Begin the step that the plan has for a model that was just read, or start the round."""
    at, dictionary = event.at, _find_dictionary(changes, experiment)
    request = _build_plan_request(changes, experiment, event, has_dictionary=dictionary is not None)
    plan = plan_steps(request)
    advice = (
        "Devices do not report new classes to this experiment; if the label has one, add it with "
        f"`roost model extend {request.model} --class CLASS`, and the next round continues from "
        "there"
    )
    experiment = _with_advice(experiment, advice if event.classes and not plan.steps else None)
    experiment = add_notices(_with_class_count(experiment, event.classes), plan.notices)
    if Step.SURVEY_TABLES in plan.steps:
        return _survey(changes, experiment, event)
    if Step.APPLY_DICTIONARY in plan.steps:
        return _extend(changes, experiment, at, dictionary=dictionary)
    return _start_round(changes, experiment, at)


def _find_dictionary(changes: StateChanges, experiment: Experiment) -> AnnouncedDictionary | None:
    """Return the published dictionary to which the online devices' tables conform, if any."""
    mount = dataset_name(experiment.request)
    devices = filter(None, (changes.get(kinds.PROPLET, name) for name in _list_devices(experiment)))
    online = (info.capabilities for info in devices if not info.offline)
    tags = (device.mount_tags.get(mount, "") for device in online if mount in device.mounts)
    return find_announced_dictionary(_index(changes), tags)


def _build_plan_request(
    changes: StateChanges, experiment: Experiment, model: TableModelChecked, *, has_dictionary: bool
) -> PlanRequest:
    request, mount = experiment.request, dataset_name(experiment.request)
    devices = (changes.get(kinds.PROPLET, name) for name in _list_devices(experiment))
    has_owner_terms = any(
        mount in info.capabilities.min_sum_devices or mount in info.capabilities.budgets
        for info in filter(None, devices)
    )
    occasion = Occasion.SCHEDULED_ROUND if request.cron else Occasion.RESUME
    return PlanRequest.of(
        occasion,
        dict(request),
        model,
        has_owner_terms=has_owner_terms,
        has_dictionary=has_dictionary,
        rescales=_rescales(experiment, model),
    )


def _list_devices(experiment: Experiment) -> tuple[str, ...]:
    """Return the devices of a scheduled round, or all that may train a resumed experiment."""
    if experiment.request.cron:
        return _check_of(experiment).training.invited
    return experiment.devices.ready or experiment.request.participants


def _with_advice(experiment: Experiment, advice: str | None) -> Experiment:
    return replace(experiment, diagnostics=replace(experiment.diagnostics, class_advice=advice))


def _with_class_count(experiment: Experiment, classes: int) -> Experiment:
    diagnostics = replace(experiment.diagnostics, has_one_class=classes == 1)
    return replace(experiment, diagnostics=diagnostics)


def _warn(changes: StateChanges, experiment: Experiment, why: str) -> Experiment:
    name, text = experiment.experiment_id, f"{experiment.model_uri} was not extended. {why}"
    changes.emit(note("model.unextended", "warning", experiment_id=name, why=text))
    return add_notices(experiment, [Notice.of(NoticeCode.EXTENSION, text)])


def _survey(
    changes: StateChanges, experiment: Experiment, model: TableModelChecked
) -> ExperimentChange:
    """Ask the round's devices for their common classes, and what else the model could use."""
    at = model.at
    check, request, user = _check_of(experiment), experiment.request, experiment.requester
    images = select_surveying_images(request.task_wasm_image)
    devices = [
        name
        for name in _list_devices(experiment)
        if is_available(changes, name)
        if (info := changes.get(kinds.PROPLET, name))
        if any(can_run_image(image, info.capabilities.runtimes, ()) for image in images)
    ]
    if not devices:
        return _start_round(changes, experiment, at)
    hyperparams: dict[str, Any] = {"dataset": dataset_name(request), _SURVEY_HYPERPARAM: True}
    if model.needs_statistics or _rescales(experiment, model):
        hyperparams[_STATISTICS_HYPERPARAM] = True
    if model.extensible_inputs:
        hyperparams[CATEGORIES_HYPERPARAM] = [*model.extensible_inputs]
    name = model_name(experiment.model_uri)
    fields = build_creation_request(
        check.check_id, devices, " ".join(images), name, hyperparams, STEP_TIMEOUT_S
    ) | {"deadline_s": STEP_TIMEOUT_S, "on_demand": False}
    launch = Publish(
        attributed_topic(user, INITIAL_MODEL_START.template),
        json.dumps(fields).encode(),
        expiry_s=STEP_TIMEOUT_S,
        properties=sender_properties(user),
    )
    changes.put(SURVEY, experiment.experiment_id, Survey(launch, frozenset(devices)))
    return _step(experiment, replace(check, name="surveying"), at, launch)


def on_survey_answered(
    changes: StateChanges, experiment: Experiment, event: TableSurveyAnswered
) -> ExperimentChange | None:
    """Record a device's reply or failure, and continue after the last one."""
    survey = changes.get(SURVEY, experiment.experiment_id)
    is_surveying = _check_of(experiment).name == "surveying"
    if not is_surveying or survey is None or event.device not in survey.pending:
        return None
    if _is_interrupted(changes, experiment):
        return None
    reply = () if event.reply is None else ((event.device, event.reply),)
    survey = Survey(survey.launch, survey.pending - {event.device}, (*survey.replies, *reply))
    changes.put(SURVEY, experiment.experiment_id, survey)
    return None if survey.pending else _extend(changes, experiment, event.at, survey.replies)


def _extend(
    changes: StateChanges,
    experiment: Experiment,
    at: float,
    replies: tuple[tuple[str, str], ...] = (),
    dictionary: AnnouncedDictionary | None = None,
) -> ExperimentChange:
    """Request the version that fits the replies to a survey, or else the devices' dictionary."""
    check = _check_of(experiment)
    assert check.base is not None
    trainers = {name for name, was_used in experiment.diagnostics.contributed.items() if was_used}
    expected = trainers.union(_list_devices(experiment)).difference(list_removed(changes))
    effect = ExtendModel(
        check.check_id,
        check.base.topic,
        check.base.digest,
        check.base.sha256,
        tuple(reply for _, reply in sorted(replies)),
        needs_two_classes=bool(experiment.request.hyperparams.get("auc")),
        version=check.base.version,
        dictionary=dictionary,
        rescales=_rescales(experiment),
        has_all_devices=expected <= {name for name, _ in replies},
    )
    return _step(experiment, replace(check, name="extending"), at, effect)


def _publish(
    changes: StateChanges, experiment: Experiment, base: ModelVersion, digest: str, at: float
) -> None:
    spend = privacy_spend.rollback_spend(changes, base)
    if spend is None and base.mechanisms is not None:
        spend = compose_spend((), DEFAULT_DELTA)  # Only a version 0 is private without a record.
    publication = ModelPublication(
        _check_of(experiment).check_id,
        model_name(base.topic),
        digest,
        binary=True,
        parent=base.version,
        privacy=spend,
        ancestry=ancestry.ancestry_of(changes, base.topic, base.version),
        code=base.code,
        analyst=analyst_name(experiment.requester),
    )
    rollbacks.publish_derived_version(changes, base.topic, publication, at)


def on_index_read(
    changes: StateChanges, experiment: Experiment, at: float
) -> ExperimentChange | None:
    """Start the round once the index lists the extended version."""
    check = experiment.table_check
    is_published = check is not None and changes.get(kinds.ROLLBACK, check.check_id) is None
    if check is None or check.name != "publishing" or not is_published:
        return None
    assert check.base is not None
    extended = follow_extensions(_index(changes), check.base.topic, experiment.requester)
    if extended != check.base.topic:  # Otherwise a user has deleted the base version.
        text = f"{extended} {check.summary}; it extends {check.base.topic}"
        changes.emit(note("model.extended", experiment_id=experiment.experiment_id, why=text))
        experiment = add_notices(experiment, [Notice.of(NoticeCode.EXTENSION, text, level=INFO)])
    return _start_round(changes, experiment, at)


def on_timer_fired(changes: StateChanges, experiment: Experiment, at: float) -> ExperimentChange:
    """Repeat a check that was interrupted, and give up on a step after its deadline."""
    check, survey = _check_of(experiment), changes.get(SURVEY, experiment.experiment_id)
    if _is_interrupted(changes, experiment):
        return _repeat(changes, experiment, at)
    if at < check.deadline:
        is_connected = changes.get(kinds.CONNECTION, "") is not None
        may_be_lost = check.name == "surveying" and survey and not survey.replies and is_connected
        resent = (survey.launch,) if survey and may_be_lost else ()
        return experiment, (*resent, retry_timer(experiment, at))
    if check.name == "surveying" and survey is not None and survey.replies:
        return _extend(changes, experiment, at, survey.replies)
    why = f"The check of the tables timed out while {check.name}; run `roost doctor`"
    return _start_round(changes, _warn(changes, experiment, why), at)
