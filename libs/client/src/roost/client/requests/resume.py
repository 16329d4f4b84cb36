"""Building a request to resume an experiment, with the device selection and checks of a start."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.defaults import build_request, parse_sample_size, resolve_labels
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.partners import check_training_partners
from roost.client.requests.preflight import omit_custom_strategy
from roost.client.requests.sum_quorum import check_sum_quorum
from roost.client.requests.validation import (
    assume_approved,
    check_devices,
    check_feature_conflicts,
    check_required_secure_aggregation,
)
from roost.client.state.queries import list_labeled_presences
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentResume, ExperimentStart, ExperimentState
from roost.protocol.round.planning.quorum import count_sample, dataset_name, exclude_spare_devices
from roost.protocol.round.planning.request_validation import find_experiment_error
from roost.protocol.round.planning.resume import (
    advise_resume,
    apply_resume,
    apply_sum_policies,
    describe_needed_devices,
    find_missing_code_error,
    find_needed_devices,
    find_unknown_device_error,
    list_added_devices,
)
from roost.protocol.round.strategy_specs import built_in_strategy
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.projects import project_digest

_SAMPLE: Final = "participants_per_round"


def stored_request(state: ExperimentState) -> ExperimentStart | None:
    """Return an experiment's request, or None if the request is too large for its state."""
    try:
        fields = {**(state.order or {}), "experiment_id": state.experiment_id}
        return build_request(ExperimentStart, fields)
    except UsageError:
        return None


def select_matching(request: ExperimentStart, presences: Iterable[Presence]) -> list[str]:
    """Return the devices that a request names, or the known ones that match its selector."""
    if (among := request.among) is None:
        return list(request.participants)
    matching = (
        device.proplet_id
        for device in presences
        if device.has_labels(among.labels) and among.mount in (None, *device.mounts)
    )
    return exclude_spare_devices(matching, request.test_on, request.reserve or ())


def prepare_resume(
    wire: BrokerConnection,
    earlier: ExperimentStart | None,
    fields: Mapping[str, Any],
    selection: Mapping[str, Any] | None,
    tell: Notify | None,
) -> ExperimentResume:
    """Build a request to resume an experiment, and check the devices that it selects.

    Args:
        wire: The broker connection.
        earlier: The experiment's request. If it is None, only the coordinator checks the devices.
        fields: The request's id and its new totals.
        selection: The participant and quorum options that change, as fields of a start request.
        tell: Receives warnings about devices that cannot take part.

    Raises:
        RoostError: If the request is invalid or bound to fail.
    """
    given = {name: value for name, value in (selection or {}).items() if value is not None}
    if not given:
        return build_request(ExperimentResume, fields)
    presences = list_labeled_presences(wire)
    if _SAMPLE in given:
        given[_SAMPLE] = parse_sample_size(given[_SAMPLE])
    given = _resolve_selector(wire, earlier, given)
    fields = {**fields, **given, "v": ExperimentResume.VERSION}
    if isinstance(share := given.get(_SAMPLE, 1), float | None):  # None means all devices.
        if earlier is None:
            raise UsageError("this experiment lists so many devices that --per-round needs a count")
        changed = apply_resume(earlier, build_request(ExperimentResume, {**fields, _SAMPLE: None}))
        count = len(select_matching(changed, presences))
        fields = {**fields, _SAMPLE: count_sample(share or count, count)}
    options = build_request(ExperimentResume, fields)
    if earlier is not None:
        _check_devices(wire, apply_resume(earlier, options), presences, tell)
    return options


def apply_owner_policies(request: ExperimentStart, known: list[Presence]) -> ExperimentStart:
    """Return a resumed request with the secure sums that the owners of its devices require."""
    mount, names = dataset_name(request), set(select_matching(request, known))
    minimums = (device.sums_of.get(mount, 0) for device in known if device.proplet_id in names)
    return apply_sum_policies(request, minimums)


def predict_refusal(
    state: ExperimentState,
    earlier: ExperimentStart,
    options: ExperimentResume,
    request: ExperimentStart,
    presences: list[Presence],
) -> str | None:
    """Return why the coordinator would refuse a resume's devices or quorum, or None.

    Args:
        state: The experiment's state.
        earlier: The experiment's request before the resume.
        options: The request to resume.
        request: The experiment's request after the resume.
        presences: The presences of all devices. A listed device without a presence was removed.
    """
    known = {device.proplet_id: device for device in presences}
    stranded = state.removed_devices or ()
    removed = {*earlier.participants, *(earlier.reserve or ()), *stranded} - known.keys()
    if needed := find_needed_devices(request, removed):
        is_reported = tuple(needed) == stranded  # That advice also accounts for differencing.
        advice = advise_resume(request, removed)
        return state.message if is_reported else describe_needed_devices(needed, advice)
    if problem := find_unknown_device_error(options, known):
        return problem
    replaced = {*stranded} & {*select_matching(request, presences)} & known.keys()
    for name in list_added_devices(earlier, options, replaced):
        device = known[name]
        problem = find_missing_code_error(request, name, device.runtimes, device.programs)
        if problem and device.status is not PresenceStatus.OFFLINE:
            return problem
    return find_experiment_error(omit_custom_strategy(request), built_in_strategy)


def _resolve_selector(
    wire: BrokerConnection, earlier: ExperimentStart | None, given: dict[str, Any]
) -> dict[str, Any]:
    """Turn labels into a selector if devices are chosen before each round, and else into names."""
    stored = earlier.model_dump(mode="json") if earlier else {}
    if not (labels := given.pop("labels", None)):
        return given
    if "participants" in given:
        raise UsageError("specify either labels or participants, not both")
    if given.get("at_least") or stored.get("at_least"):
        mount = stored["hyperparams"].get("dataset") if stored else None
        return {**given, "among": {**(stored.get("among") or {"mount": mount}), "labels": labels}}
    image = stored.get("task_wasm_image")
    query = PartialRequest().replace(
        labels=labels,
        test_on=stored.get("test_on"),
        reserve=tuple(given.get("reserve", stored.get("reserve")) or ()),
        task_wasm_image=None if image and project_digest(image) else image,
    )
    return {**given, "participants": resolve_labels(wire, query).participants}


def _check_devices(
    wire: BrokerConnection, request: ExperimentStart, known: list[Presence], tell: Notify | None
) -> None:
    """Apply the checks of a start to the known devices of a resumed request."""
    mount, names = dataset_name(request), set(select_matching(request, known))
    selected = [device for device in known if device.proplet_id in names]
    check_feature_conflicts(request)
    request = apply_owner_policies(request, known)
    preview = request.model_copy(update={"participants": tuple(d.proplet_id for d in selected)})
    presences = assume_approved(preview, known)
    check_sum_quorum(preview, tell, is_at_least_explicit=False)
    check_required_secure_aggregation(preview, presences)
    check_devices(preview, presences, tell=tell)
    check_training_partners(wire, preview, presences, mount)
