"""Readiness checks for experiments with `at_least`: which devices can take part, and why not."""

from collections import ChainMap
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from math import isinf
from typing import Any, Final, cast

from roost.chassis.pending_changes import Kind
from roost.chassis.wall_time import NO_STEPS, ClockSteps
from roost.coordinator.core import kinds
from roost.coordinator.core.external_state import PropletCapabilities, PropletInfo
from roost.coordinator.core.planning.client_sampling import MAINS, MIN_BATTERY_PERCENT, PowerState
from roost.coordinator.core.planning.removed_devices import list_removed
from roost.coordinator.core.state_changes import NO_PURPOSES, StateChanges
from roost.protocol.round.feature_compatibility import REQUIREMENTS, Feature, request_features
from roost.protocol.round.messages import (
    Choose,
    ExperimentStart,
    ModelIndex,
    ModelVersion,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.planning.approvals import READY, RECEIVING, Approval
from roost.protocol.round.planning.consents import (
    assess_consent,
    list_training_needs,
    settle_unaskable,
)
from roost.protocol.round.planning.model_fit import FitProblem, ModelNeeds, find_fit_problem
from roost.protocol.round.planning.quorum import dataset_name, exclude_spare_devices
from roost.protocol.round.topics import MODEL, unquantized_topic
from roost.protocol.task.guest_upgrades import RETIRED_READER
from roost.protocol.task.labels import merge_labels
from roost.protocol.task.owner_policy import ANY_PROGRAM
from roost.protocol.task.presence import ANY_READER, image_reader_id, matches_labels
from roost.protocol.task.request import Limits
from roost.protocol.task.runtimes import PROGRAM_SCHEME, SUMS, can_run_image
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.name_lists import abbreviate_names
from roost.wire.purposes import PurposeCatalog

POWER: Final[Kind[PowerState]] = Kind("power")
"""The power state of each device that is not on mains power."""
UNWRITABLE_UNTIL: Final[Kind[float]] = Kind("unwritable_until")
"""The kind of state that holds when the last storage fault of a device or service ended."""
_MAX_NAMES_SHOWN: Final = 3
_UPDATE_ADVICE: Final = " (its terms name a retired guest; run `roost device update`)"


@dataclass(frozen=True, slots=True)
class FleetSnapshot:
    """A snapshot of the known state of all devices.

    Attributes:
        proplets: The presence of each proplet.
        power: The power state of each device whose telemetry differs from the default.
        is_complete: Whether the broker has delivered all retained messages about them.
        clock_steps: The conversion to wall-clock time.
        index: The model index, if it has arrived.
        task_limits: The size limits of a round's tasks, by start topic.
        unwritable_until: The end of each device's or service's last storage fault.
        connected_at: When the coordinator last connected to the broker, or 0 if it has not.
        removed: The devices that an operator removed.
        operator_labels: The labels that an operator gave each device.
        purposes: The purposes of the built-in guests.
    """

    proplets: Mapping[str, PropletInfo]
    power: Mapping[str, PowerState]
    is_complete: bool
    clock_steps: ClockSteps = NO_STEPS
    index: ModelIndex | None = None
    task_limits: Mapping[str, Limits] = field(default_factory=dict)
    unwritable_until: Mapping[str, float] = field(default_factory=dict)
    connected_at: float = 0.0
    removed: frozenset[str] = frozenset()
    operator_labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    purposes: PurposeCatalog = NO_PURPOSES

    @classmethod
    def of(cls, changes: StateChanges) -> "FleetSnapshot":
        """Take a snapshot of the fleet."""
        connection = changes.get(kinds.CONNECTION, "")
        return cls(
            changes.all(kinds.PROPLET),
            changes.all(POWER),
            has_all_device_states(changes),
            changes.clock_steps,
            changes.get(kinds.MODEL_INDEX, ""),
            changes.get(kinds.TASK_LIMITS, "") or {},
            changes.all(UNWRITABLE_UNTIL),
            connection.connected_at if connection else 0.0,
            frozenset(list_removed(changes)),
            changes.all(kinds.OPERATOR_LABELS),
            changes.purposes,
        )

    def is_unwritable(self, name: str, at: float) -> bool:
        """Return whether a service or an online device has a storage fault at the given time."""
        until, info = self.unwritable_until.get(name, at), self.proplets.get(name)
        return info is not None and not info.offline if isinf(until) else until > at

    def latest_version(self, model_uri: str) -> ModelVersion | None:
        """Return the latest version of the model that a topic belongs to, if it is listed."""
        name = (MODEL.match(unquantized_topic(model_uri)) or {}).get("name", "")
        line = self.index.models.get(name) if self.index else None
        return line.versions[-1] if line and line.versions else None


def has_all_device_states(changes: StateChanges) -> bool:
    """Return whether the retained messages of all devices are assumed to have arrived.

    Until then, no device counts as missing.
    """
    connection = changes.get(kinds.CONNECTION, "")
    return connection is not None and connection.settled


def is_available(changes: StateChanges, proplet_id: str) -> bool:
    """Return whether a proplet would start a task now."""
    return (
        _unavailable_reason(
            changes.get(kinds.PROPLET, proplet_id), changes.get(POWER, proplet_id) or MAINS
        )
        is None
    )


def _unavailable_reason(info: PropletInfo | None, power: PowerState) -> str | None:
    if info is None or info.offline:
        return "offline"
    if info.capabilities.asleep:
        return "asleep"
    if info.capabilities.draining:
        return "drained"
    if info.capabilities.incompatibility:
        return "incompatible until `roost device update`"
    return "paused" if power.paused else None


def check_participant_readiness(
    request: ExperimentStart, fleet: FleetSnapshot
) -> dict[str, str | None]:
    """Map each device that the request selects to the reason it is not ready, or None if it is."""
    names = selected_devices(request, fleet)
    return {name: find_unready_reason(request, fleet, name) for name in names}


def selected_devices(request: ExperimentStart, fleet: FleetSnapshot) -> list[str]:
    """Return the remaining devices that a request names, or the sorted ones with its labels."""
    if request.among is None:
        return [name for name in request.participants if name not in fleet.removed]
    return _select_by_labels(request, request.among.labels, fleet, fleet.proplets)


def _select_by_labels(
    request: ExperimentStart, labels: Mapping[str, str], fleet: FleetSnapshot, names: Iterable[str]
) -> list[str]:
    def labels_of(name: str) -> Mapping[str, str]:
        own = fleet.proplets[name].capabilities.labels
        return merge_labels(own, fleet.operator_labels.get(name, {}))

    matching = (name for name in names if not labels or matches_labels(labels, labels_of(name)))
    return sorted(exclude_spare_devices(matching, request.test_on, set(request.reserve or ())))


def find_unready_reason(request: ExperimentStart, fleet: FleetSnapshot, name: str) -> str | None:
    """Return why a device is not ready for an experiment's round, or None if it is."""
    return _individual_reason(request, fleet, name) or _absent_partner_reason(request, fleet, name)


def _individual_reason(request: ExperimentStart, fleet: FleetSnapshot, name: str) -> str | None:
    """Return why a device is not ready even if all its partners are, or None."""
    return (
        _unable_reason(request, fleet, name)
        or _owner_terms_reason(request, fleet, name)
        or _excluded_reason(request, fleet, name)
    )


def _absent_partner_reason(request: ExperimentStart, fleet: FleetSnapshot, name: str) -> str | None:
    """Return which partners of a device cannot join a round, or None."""
    partners = _required_partners(request, fleet, name)
    selected: Collection[str] = request.participants
    if partners and request.among is not None:
        known = {name for name in partners if name in fleet.proplets}
        selected = _select_by_labels(request, request.among.labels, fleet, known)
    elif partners:
        selected = [name for name in partners if name in selected and name not in fleet.removed]
    absent = [p for p in partners if p not in selected or _individual_reason(request, fleet, p)]
    return f"its owner requires {', '.join(absent)} in every sum" if absent else None


def _required_partners(request: ExperimentStart, fleet: FleetSnapshot, name: str) -> list[str]:
    """Return the devices that an owner requires in every round of this type of model."""
    terms = fleet.proplets[name].capabilities.owner_terms
    model_type = find_model_type(request.architecture)
    return model_type.required_partners(request, dataset_name(request), terms) if terms else []


def _owner_terms_reason(request: ExperimentStart, fleet: FleetSnapshot, name: str) -> str | None:
    """Return why an owner's terms rule out the type of model even with all partners, or None."""
    terms = fleet.proplets[name].capabilities.owner_terms
    if terms is None:
        return None
    partners = _required_partners(request, fleet, name)
    devices: Collection[str] = fleet.proplets  # A copy for each device would take quadratic time.
    if any(partner not in devices for partner in partners):
        devices = ChainMap(dict.fromkeys(partners), cast("dict[str, Any]", fleet.proplets))
    model_type = find_model_type(request.architecture)
    refusal = model_type.find_owner_refusal(request, dataset_name(request), terms, devices)
    return refusal and refusal.removeprefix(f"{name} ")


def check_reserve_readiness(
    request: ExperimentStart, fleet: FleetSnapshot
) -> dict[str, str | None]:
    """Check the readiness of reserve devices, which need not be idle or on mains power."""
    reasons = {
        proplet_id: _unable_reason(request, fleet, proplet_id)
        for proplet_id in request.reserve or ()
    }
    return {
        proplet_id: reason and f"in reserve, {reason}" for proplet_id, reason in reasons.items()
    }


def _unable_reason(request: ExperimentStart, fleet: FleetSnapshot, proplet_id: str) -> str | None:
    absence = _unavailable_reason(
        fleet.proplets.get(proplet_id), fleet.power.get(proplet_id, MAINS)
    )
    if absence is not None:
        return absence
    if fleet.power.get(proplet_id, MAINS).disk_full:
        return "disk full"
    if (consent := assess_device_consent(request, fleet, proplet_id)) != READY:
        return "asking its owner for consent" if consent == RECEIVING else consent.text
    capabilities = fleet.proplets[proplet_id].capabilities
    needs = ModelNeeds.of(request, fleet.latest_version(request.model_uri), fleet.task_limits)
    problem = find_model_fit_problem(request, needs, capabilities, None)
    return next(
        unmet_requirements(request, capabilities), problem and f"{problem.reason} ({problem.fix})"
    )


def assess_device_consent(request: ExperimentStart, fleet: FleetSnapshot, name: str) -> Approval:
    """Return a device's progress with the consent that an experiment needs from its owner."""
    info = fleet.proplets.get(name)
    if info is None or (terms := info.capabilities.owner_terms) is None:
        return READY
    needs = list_training_needs(request, name, fleet.purposes)
    return settle_unaskable(assess_consent(terms, needs))


def find_model_fit_problem(
    request: RoundStart | ExperimentStart,
    needs: ModelNeeds | None,
    capabilities: PropletCapabilities,
    disk_free_mb: int | None,
) -> FitProblem | None:
    """Return why a model does not fit on a proplet with any image that it can run, or None."""
    if needs is None:
        return None
    images = [
        image
        for image in request.task_wasm_image.split(" ")
        if can_run_image(image, capabilities.runtimes, capabilities.programs)
    ]
    return find_fit_problem(needs, images, capabilities.limits, disk_free_mb)


def unmet_requirements(
    request: ExperimentStart, capabilities: PropletCapabilities
) -> Iterator[str]:
    """Yield the reasons why the experiment's task would fail on a proplet."""
    if not any(
        can_run_image(image, capabilities.runtimes, capabilities.programs)
        for image in request.task_wasm_image.split(" ")
    ):
        yield "cannot run the program"
    mount = request.among.mount if request.among else None
    if mount is not None and mount not in capabilities.mounts:
        yield f"missing the dataset '{mount}'"
    is_summed = request.update_type is UpdateType.SUM
    if is_summed and SUMS not in capabilities.runtimes:
        yield "does not support secure aggregation"
    model_type = find_model_type(request.architecture)
    if model_type.required_runtime not in (None, *capabilities.runtimes):
        yield f"does not support {model_type.title}"
    dataset = dataset_name(request)
    min_devices = capabilities.min_sum_devices.get(dataset, 0)
    if min_devices > ((request.sum_of or MIN_SUM_DEVICES) if is_summed else 0):
        yield f"requires secure aggregation over at least {min_devices} devices"
    required = REQUIREMENTS[Feature.BUDGET]
    if dataset in capabilities.budgets and required not in request_features(dict(request)):
        yield f"requires {required.title}"
    # An image whose digest is unknown may be allowed.
    readers = {image_reader_id(image) for image in request.task_wasm_image.split(" ")}
    if PROGRAM_SCHEME in request.task_wasm_image:
        readers.add(ANY_PROGRAM)
    allowed = capabilities.readers.get(dataset)
    if allowed is not None and None not in readers and not allowed.keys() & {ANY_READER, *readers}:
        # Peer: 0.6.0, whose terms cover only the digests that they name.
        fix = _UPDATE_ADVICE if RETIRED_READER in allowed else ""
        yield f"does not allow the image to read '{dataset}'{fix}"


def _excluded_reason(request: ExperimentStart, fleet: FleetSnapshot, proplet_id: str) -> str | None:
    """Return why the request's preferences exclude an otherwise capable device, or None."""
    card, power = fleet.proplets[proplet_id].capabilities, fleet.power.get(proplet_id, MAINS)
    if request.on_power and power.unplugged:
        return "on battery"
    if request.idle and (power.busy or card.task_prefixes - {request.experiment_id}):
        return "busy"
    if request.choose is Choose.FAIR and not power.is_sufficient:
        return f"too hot or battery below {MIN_BATTERY_PERCENT:g}%"
    return None


def describe_device_shortage(ready: int, needed: int, reasons: Mapping[str, str | None]) -> str:
    """Describe how many devices are ready, and list the others grouped by reason."""
    by_reason: dict[str, list[str]] = {}
    for proplet_id, reason in reasons.items():
        if reason is not None:
            by_reason.setdefault(reason, []).append(proplet_id)
    details = "".join(
        f"; {reason}: {abbreviate_names(names, _MAX_NAMES_SHOWN)}"
        for reason, names in by_reason.items()
    )
    return f"{ready} of {needed} devices ready{details}"
