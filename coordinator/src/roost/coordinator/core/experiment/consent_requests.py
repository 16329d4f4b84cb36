"""The requests for consent that the coordinator sends for an experiment (EXP-112)."""

import hashlib
from collections.abc import Mapping
from typing import Final, NamedTuple

from roost.chassis.effects import Publish
from roost.chassis.pending_changes import Kind
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.planning.device_consents import list_trainers
from roost.coordinator.core.planning.device_readiness import FleetSnapshot, assess_device_consent
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.consent_requests import ConsentStart
from roost.protocol.round.messages import MAX_PARTICIPANTS
from roost.protocol.round.planning.approvals import RECEIVING
from roost.protocol.round.planning.consents import TASK_PREFIX, list_training_needs, list_unasked
from roost.protocol.round.topics import CONSENT_START
from roost.wire.ids import derive_id
from roost.wire.requester import attributed_topic, sender_properties

REPEAT_S: Final = 300.0
"""How long a device may take to list a request before it is asked again."""


class Asked(NamedTuple):
    """When a device was last asked, and the tasks that deliver the requests."""

    at: float
    task_ids: tuple[str, ...]


ASKED: Final[Kind[Mapping[str, Asked]]] = Kind("consent_asked")
"""The kind of volatile state that holds the devices that list no request yet, by experiment."""


def ask_owners(changes: StateChanges, experiment: Experiment, at: float) -> Mapping[str, Asked]:
    """Send each online device the requests that it lacks, and return the unanswered deliveries."""
    request, fleet, name = experiment.request, FleetSnapshot.of(changes), experiment.experiment_id
    trainers, tests = list_trainers(request, fleet), [request.test_on] if request.test_on else []
    start = int(at) % len(trainers) if len(trainers) > MAX_PARTICIPANTS else 0
    # A very large fleet is asked a part at a time, like the candidates of its rounds.
    names = [*tests, *(request.reserve or ()), *trainers[start:], *trainers[:start]]
    unasked = (
        device
        for device in dict.fromkeys(names[:MAX_PARTICIPANTS])
        if assess_device_consent(request, fleet, device) == RECEIVING
    )
    before, after = changes.get(ASKED, name) or {}, dict[str, Asked]()
    batches: dict[str, tuple[str, list[str]]] = {}
    for device in unasked:
        if device in before and at < before[device].at + REPEAT_S:
            after[device] = before[device]
            continue
        terms, task_ids = fleet.proplets[device].capabilities.owner_terms, []
        assert terms is not None
        for need in list_unasked(terms, list_training_needs(request, device, fleet.purposes)):
            key = hashlib.sha256(f"{name} {need.request.id} {at}".encode()).hexdigest()
            request_id = f"{TASK_PREFIX}-{key[:12]}"
            labeled = need.request.model_copy(update={"label": f"experiment {name}"})
            batches.setdefault(request_id, (labeled.encode().decode(), []))[1].append(device)
            task_ids.append(derive_id(request_id, device))
        after[device] = Asked(at, tuple(task_ids))
    if after != before:
        changes.put(ASKED, name, after or None)
    for request_id, (text, devices) in batches.items():
        message = ConsentStart(request_id=request_id, devices=tuple(devices), request=text)
        changes.emit(
            Publish(
                attributed_topic(experiment.requester, CONSENT_START.template),
                message.encode(),
                expiry_s=REPEAT_S,
                properties=sender_properties(experiment.requester),
                durable=False,
            )
        )
    return after


def forget(changes: StateChanges, experiment_id: str) -> None:
    """Discard the record of an ended experiment's deliveries."""
    if changes.get(ASKED, experiment_id) is not None:
        changes.put(ASKED, experiment_id, None)
