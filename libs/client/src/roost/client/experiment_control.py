"""The requests that stop and resume an experiment."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from roost.chassis.received_message import ReceivedMessage
from roost.client.dry_run import list_surveyed_devices
from roost.client.errors import NotFound, RoostError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id, require_id
from roost.client.models import find_newest_trusted_version
from roost.client.mqtt.connection import (
    BrokerConnection,
    await_state,
    decode_received,
    get_retained,
)
from roost.client.project_requests import deliver_for_resume
from roost.client.projects.packing import Project
from roost.client.requests.draft import QueryContext
from roost.client.requests.model_fit import find_base_version
from roost.client.requests.privacy_notices import model_schema
from roost.client.requests.resume import prepare_resume, select_matching, stored_request
from roost.client.state.queries import experiment_states, list_labeled_presences
from roost.client.state.service_faults import Notify
from roost.client.tabular.dictionary_check import warn_missing_categories
from roost.client.tabular.model_extension import check_categories
from roost.protocol.round.messages import (
    ExperimentStart,
    ExperimentState,
    ExperimentStatus,
    ExperimentStop,
    RoundState,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_model_type, type_of_version
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.resume import (
    advise_resume,
    apply_resume,
    find_needed_devices,
    list_added_devices,
    restrict_to_fit,
)
from roost.protocol.round.topics import (
    EXPERIMENT_RESUME,
    EXPERIMENT_STATE,
    EXPERIMENT_STOP,
    ROUND_STATE,
    model_name,
)
from roost.protocol.task.presence import Presence
from roost.tables import TableError
from roost.wire.ids import DERIVED_SEPARATOR

_CATEGORY_CHECK_TIMEOUT_S: Final = 5.0
"""The timeout for each query of a resume's category check, for which the caller waits."""


def stop_experiment(
    wire: BrokerConnection, name: str, reason: str, timeout_s: float, *, now: bool = False
) -> ExperimentState:
    """Stop an experiment after its current round, or `now`, and return its state.

    Stopping a failed experiment dismisses its problem.

    Raises:
        NotFound: If the experiment is unknown.
        WaitTimeoutError: If the coordinator does not confirm in time.
    """

    def is_confirmed(state: ExperimentState) -> bool:
        if is_dismissal and state.dismissed is False:
            return False
        has_ended = state.state.final and not state.measuring
        return has_ended if now else state.state is not ExperimentStatus.RUNNING

    before = _read_state(wire, name)
    is_dismissal = before is not None and before.dismissed is False
    request = ExperimentStop(reason=reason, now=now or None)
    wire.publish(EXPERIMENT_STOP.format(experiment_id=name), request)
    if before is not None and (
        not before.state.final or is_dismissal or (now and before.measuring)
    ):
        wire.raise_unless_owner(before.requested_by, f"stop experiment '{name}'")
    wire.subscribe(EXPERIMENT_STATE.format(experiment_id=name))
    problem = f"experiment {name} has not confirmed the stop request"
    return await_state(wire, EXPERIMENT_STATE, ExperimentState, is_confirmed, timeout_s, problem)


def resume_experiment(
    wire: BrokerConnection,
    name: str,
    rounds: int | None,
    epsilon: float | None,
    timeout_s: float,
    selection: Mapping[str, Any] | None = None,
    tell: Notify | None = None,
    project: Project | None = None,
) -> ExperimentState:
    """Resume an experiment, and return its state.

    Args:
        wire: The broker connection.
        name: The experiment's id.
        rounds: The new total number of rounds, or None to finish the planned rounds.
        epsilon: The new total privacy budget, or None to keep it.
        timeout_s: How long to wait for the coordinator.
        selection: The participant and quorum options that change, as fields of a start request.
        tell: Receives warnings about the selected devices and new categories. None logs them.
        project: The experiment's project, to send to the devices that lack it, or None.

    Raises:
        NotFound: If the experiment is unknown.
        UsageError: If an option is invalid.
        RoostError: If the coordinator or the terms of the devices' owners rule the request out.
        WaitTimeoutError: If the coordinator does not respond in time.
    """
    before = _read_state(wire, name)
    fields = {"request_id": generate_id("resume"), "rounds": rounds, "epsilon": epsilon}
    started = stored_request(before) if before else None
    request = prepare_resume(wire, started, fields, selection, tell)
    if project is not None:
        if before is None or started is None:
            raise RoostError(f"cannot send a project for '{name}', which lists too many devices")
        added = list_added_devices(started, request, before.removed_devices or ())
        deliver_for_resume(wire, apply_resume(started, request), project, added, tell)

    def is_response(received: ReceivedMessage) -> bool:
        state = decode_received(EXPERIMENT_STATE, received, ExperimentState)
        outcome = state.last_resume if state else None
        return outcome is not None and outcome.request_id == request.request_id

    wire.subscribe(EXPERIMENT_STATE.format(experiment_id=name))
    wire.publish(EXPERIMENT_RESUME.format(experiment_id=name), request)
    if before is not None:
        wire.raise_unless_owner(before.requested_by, f"resume experiment '{name}'")
    problem = f"experiment {name} has not been resumed; check that the coordinator is running"
    state = ExperimentState.decode(wire.await_message(is_response, timeout_s, problem).payload)
    if state.last_resume and state.last_resume.problem:
        raise RoostError(state.last_resume.problem)
    if started is not None:
        with suppress(RoostError):  # The experiment is running, so a failed lookup is no error.
            _warn_of_new_categories(QueryContext(wire, timeout_s, NoticeReporter.of(tell)), started)
    context = QueryContext(wire, min(timeout_s, _CATEGORY_CHECK_TIMEOUT_S), NoticeReporter.of(tell))
    with suppress(RoostError, TableError):
        _check_table_categories(context, state)
    return state


def _check_table_categories(context: QueryContext, state: ExperimentState) -> None:
    """Warn of the tables' new categories, if a resumed experiment may survey them (TABLE-078)."""
    request = stored_request(state)
    if request is None or not (version := find_base_version(context.wire, state.model_topic or "")):
        return
    request = request.model_copy(update={"model_uri": version.topic})
    if devices := list_surveyed_devices(context, request):
        check_categories(context, dataset_name(request), devices, version)


def _warn_of_new_categories(context: QueryContext, request: ExperimentStart) -> None:
    """Warn of the categories that the tables' dictionary has gained, if the model cannot."""
    dataset, known = dataset_name(request), list_labeled_presences(context.wire)
    names = set(select_matching(request, known))
    tagged = [p for p in known if p.proplet_id in names and dataset in (p.mount_tags or {})]
    if not tagged:
        return
    version = find_newest_trusted_version(context.wire, model_name(request.model_uri))
    rules = type_of_version(version).extension
    if (
        rules
        and not rules.gains_categories
        and (schema := model_schema(context.wire, version.topic))
    ):
        warn_missing_categories(context, tagged, dataset, schema)


def describe_affected_experiments(wire: BrokerConnection, device: str) -> list[str]:
    """Explain how the removal of a device affects each experiment that has not ended.

    Call this before the removal, while the device's labels are still known.
    """
    presences = list_labeled_presences(wire)
    return [
        f"experiment {state.experiment_id} {effect}"
        for state in experiment_states(wire)
        if not state.state.final and (effect := _describe_effect(wire, state, device, presences))
    ]


def _describe_effect(
    wire: BrokerConnection, state: ExperimentState, device: str, presences: list[Presence]
) -> str | None:
    """Explain how the removal of a device affects an experiment, or return None if it does not."""
    name, request = state.experiment_id, stored_request(state)
    if request is None:
        return f"may use {device}; check with `roost experiment show {name}`"
    selected = select_matching(request, presences)
    if device not in (*selected, *(request.reserve or ()), request.test_on):
        return None
    # A listed device without a presence was removed earlier.
    others = {other.proplet_id for other in presences} - {device}
    removed = {*selected, *(request.reserve or ())} - others
    remaining = [other for other in selected if other in others or other == device]
    fit = restrict_to_fit(request, remaining) if device in selected else request
    if fit != request and (invited := _count_training_devices(wire, state)):
        if invited < len(remaining):  # A round's state does not name all its participants.
            check = f"check with `roost experiment show {name}`"
            return f"fails if {device} takes part in its running fit; {check}"
        request = fit
    if device in find_needed_devices(request, removed):
        has_summed = state.fit and state.fit.sums and request.update_type is UpdateType.SUM
        advice = advise_resume(request, removed)
        if state.current_round is None:  # EXP-082
            advice = "start a new experiment"
        elif has_summed and request.cron is None:  # EXP-088
            advice = f"`roost experiment show {name}` then explains how to continue"
        return f"needs {device}, so it fails by its next round; {advice}"
    if request.among is not None and (left := len({*selected} - removed)) < (request.at_least or 0):
        return (
            f"now waits for another device; to continue with fewer, run `roost experiment stop "
            f"{name} --now` and `roost experiment resume {name} --at-least {max(left, 1)}`"
        )
    return f"continues without {device}{_describe_caveat(wire, state, request, device)}"


def _describe_caveat(
    wire: BrokerConnection, state: ExperimentState, request: ExperimentStart, device: str
) -> str:
    """Return what an experiment loses when it continues without a device; empty if nothing."""
    name = state.experiment_id
    caveat = ", and so without test scores" if device == request.test_on else ""
    is_fitted = find_model_type(request.architecture).is_fitted
    if is_fitted and request.cron and _count_training_devices(wire, state):
        caveat += f" from its next fit; the running fit fails if {device} takes part"
    elif request.participants_per_round and request.at_least is None:
        caveat += f"; if its current round fails, run `roost experiment resume {name}`"
    if device == request.test_on and request.promote:
        caveat += (
            f"; it can no longer promote a version, so run `roost experiment stop {name}`, and "
            "start a new experiment with another `--test-on` device"
        )
    return caveat


def _count_training_devices(wire: BrokerConnection, state: ExperimentState) -> int:
    """Return the number of devices in an experiment's training round; 0 unless one is running."""
    round_id = state.current_round or ""
    if not round_id.rpartition(DERIVED_SEPARATOR)[2].isdecimal():
        return 0
    round_ = get_retained(wire, ROUND_STATE, RoundState, round_id=round_id)
    return round_.participants if round_ and not round_.state.final else 0


def _read_state(wire: BrokerConnection, name: str) -> ExperimentState | None:
    """Return an experiment's retained state, or None if it cannot be decoded."""
    topic = EXPERIMENT_STATE.format(experiment_id=require_id("experiment", name))
    if (retained := wire.retained(topic)) is None:
        raise NotFound(
            f"unknown experiment {name}; run `roost experiment list` to see all experiments"
        )
    return decode_received(EXPERIMENT_STATE, retained, ExperimentState)
