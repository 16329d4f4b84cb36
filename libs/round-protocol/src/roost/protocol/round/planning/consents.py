"""The consent that a request needs, and a device's progress with it (EXP-110 ff.).

Clients and the coordinator decide here whom to ask and whom to wait for. Devices enforce their
terms themselves.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

from roost.protocol.round.messages import ExperimentStart, RoundPolicy, UpdateType
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.planning.approvals import (
    OFFLINE,
    PENDING,
    READY,
    RECEIVING,
    REJECTED,
    WITHDRAWN,
    Approval,
    ApprovalQuorum,
)
from roost.protocol.task.consent import DIGEST_SCHEME, ConsentRequest, ConsentState, ConsentStatus
from roost.protocol.task.owner_policy import MIN_COUNT_SETTING
from roost.protocol.task.presence import ANY_READER, Presence, PresenceStatus, image_reader_id
from roost.protocol.task.runtimes import PROGRAM_SCHEME, can_run_image
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.purposes import PurposeCatalog

TRAINING: Final = "training"
STATISTICS: Final = "statistics"
TREES_PURPOSE: Final = "trees"
AUC: Final = "auc"
PER_DEVICE_SETTING: Final = "per_device"
TASK_PREFIX: Final = "consent"
"""The start of the ids of the tasks that deliver requests for consent."""
UNASKABLE: Final = Approval("unaskable", "its terms do not allow the request")
"""The state of a device that lacks consent, but takes no requests for it."""
REFUSED_CODES: Final = frozenset({REJECTED.code, WITHDRAWN.code})
_TITLES: Final = {
    TRAINING: "built-in training",
    TREES_PURPOSE: "boosted trees",
    AUC: "AUC histograms",
}
_WORST_FIRST: Final = (WITHDRAWN, REJECTED, OFFLINE, RECEIVING, PENDING, UNASKABLE, READY)
_RANKS: Final = {state.code: rank for rank, state in enumerate(_WORST_FIRST)}
_DIGEST_DIGITS_SHOWN: Final = 12


class Need(NamedTuple):
    """One consent that a request needs.

    Attributes:
        request: What the owner is asked.
        images: The request's images, of which a device runs the first that it allows.
    """

    request: ConsentRequest
    images: tuple[str, ...]

    @property
    def title(self) -> str:
        """The subject and its dataset, such as `boosted trees on 'cohort'`."""
        request, subject = self.request, self.request.subject
        if subject.startswith(DIGEST_SCHEME):
            subject = subject[: len(DIGEST_SCHEME) + _DIGEST_DIGITS_SHOWN]
        name = _TITLES.get(subject, subject) if request.is_purpose else f"the guest {subject}"
        conditions = " and ".join(
            key if value is True else f"{key} {value}"
            for key, value in (request.settings or {}).items()
        )
        return f"{name}{f' with {conditions}' if conditions else ''} on {request.dataset!r}"


@lru_cache(maxsize=256)  # A readiness check calls this for every device of a fleet.
def _build_need(dataset: str, subject: str, sum_of: int | None, images: str) -> tuple[Need, ...]:
    try:
        request = ConsentRequest(dataset=dataset, subject=subject, sum_of=sum_of)
    except ValueError:  # No device can have such a dataset, or fetch such an image.
        return ()
    return (Need(request, tuple(images.split(" "))),)


def list_guest_needs(
    dataset: str, images: str, sum_of: int | None, catalog: PurposeCatalog
) -> tuple[Need, ...]:
    """Return the consent that a task's images need to read a dataset.

    Args:
        dataset: The dataset.
        images: The image references, separated by spaces. Programs need no second consent.
        sum_of: The fewest devices of the task's secure sum, or None if its results are unmasked.
        catalog: The purposes of the built-in guests.
    """
    guest = next((name for name in images.split(" ") if not name.startswith(PROGRAM_SCHEME)), None)
    if guest is None:
        return ()
    served = catalog.served_by((image_reader_id(guest) or "").removeprefix(DIGEST_SCHEME))
    subject = next((purpose.name for purpose in served if purpose.is_default), guest)
    return _build_need(dataset, subject, sum_of, images)


def list_training_needs(
    request: RoundPolicy, device: str, catalog: PurposeCatalog
) -> tuple[Need, ...]:
    """Return the consent that a round or an experiment needs from one of its devices."""
    dataset, images = str(request.hyperparams.get("dataset", "train")), request.task_wasm_image
    experiment = request if isinstance(request, ExperimentStart) else None
    is_test = experiment is not None and experiment.test_on == device  # It evaluates alone.
    is_summed = request.update_type is UpdateType.SUM
    sum_of = (request.sum_of or MIN_SUM_DEVICES) if is_summed else None
    needs = list_guest_needs(dataset, images, None if is_test else sum_of, catalog)
    if request.hyperparams.get(AUC) and any(need.request.is_purpose for need in needs):
        needs += _build_need(dataset, AUC, None if is_test else sum_of, images)
    is_trainer = not is_test or device in request.participants
    if experiment is not None and find_model_type(experiment.architecture).is_fitted and is_trainer:
        needs += _build_need(dataset, TREES_PURPOSE, sum_of, experiment.histogram_image or "")
    return needs


def build_statistics_need(dataset: str, images: str, settings: Mapping[str, Any]) -> Need:
    """Return the consent that an analysis needs. `settings` loosen the default conditions."""
    request = ConsentRequest(
        dataset=dataset, subject=STATISTICS, settings=dict(settings) or None, sum_of=MIN_SUM_DEVICES
    )
    return Need(request, tuple(images.split(" ")))


def assess_consent(device: Presence, needs: Iterable[Need]) -> Approval:
    """Return a device's progress with the need that is furthest from being met.

    The code `receiving` means that the device has no open request, so it must be asked.
    """
    states = (_assess_need(device, need) for need in needs)
    return min(states, key=lambda state: _RANKS[state.code], default=READY)


def list_unasked(device: Presence, needs: Sequence[Need]) -> list[Need]:
    """Return the needs to send to a device now; none if its owner has refused one of them."""
    if assess_consent(device, needs).code in REFUSED_CODES:
        return []
    return [need for need in needs if _assess_need(device, need) == RECEIVING]


def build_consent_quorum(request: RoundPolicy, trainers: Sequence[str]) -> ApprovalQuorum:
    """Return the devices of a round or an experiment whose consent it cannot start without."""
    experiment = request if isinstance(request, ExperimentStart) else None
    wanted = request.at_least or request.k_of_n or len(trainers)
    sample = experiment.participants_per_round if experiment else None
    needed = max(wanted, request.sum_of or 0, sample if isinstance(sample, int) else 0)
    tests = [experiment.test_on] if experiment and experiment.test_on else []
    return ApprovalQuorum(trainers, min(needed, len(trainers)), tests)


def summarize_consent(quorum: ApprovalQuorum, states: Mapping[str, Approval]) -> str:
    """Describe the progress, for the errors of `ApprovalQuorum`."""
    return f"the request: {quorum.describe(states)}"


def describe_wait(quorum: ApprovalQuorum, states: Mapping[str, Approval]) -> str:
    """Name the owners whom a request waits for, and how each of them approves it."""
    return f"waiting for the owners' consent: {quorum.describe(states)}"


def settle_unaskable(state: Approval) -> Approval:
    """Count a device that cannot be asked as ready, because waiting for it cannot help.

    The checks of its terms refuse the request by name instead.
    """
    return READY if state == UNASKABLE else state


def _assess_need(device: Presence, need: Need) -> Approval:
    request = need.request
    if request.dataset not in device.mounts or _is_met(device, need):
        return READY
    related = [status for status in device.consents or () if status.dataset == request.dataset]
    own = next((status for status in related if status.id == request.id), None)
    if own and _is_resolved_and_allowed(device, request, own):
        return READY
    subjects = (request.subject, own.subject if own else None)
    if any(s.state == ConsentState.WITHDRAWN and s.subject in subjects for s in related):
        return WITHDRAWN._replace(text=f"its owner withdrew consent to {need.title}")
    if own and own.state == ConsentState.REJECTED:
        return REJECTED._replace(text=f"its owner rejected {need.title}")
    if own and own.state == ConsentState.PENDING:
        return PENDING._replace(text=f"{PENDING.text} of {need.title} ({_describe_step(own)})")
    return _assess_unasked(device)


def _is_resolved_and_allowed(
    device: Presence, request: ConsentRequest, status: ConsentStatus
) -> bool:
    """Return whether a device allows the guest that it found for a mutable reference."""
    is_approved = status.state == ConsentState.APPROVED
    size = (device.readers_of(request.dataset) or {}).get(status.subject)
    is_allowed = size is not None and _is_sum_settled(device, request, size)
    return is_allowed or (is_approved and status.subject != request.subject)


def _is_sum_settled(device: Presence, request: ConsentRequest, size: int) -> bool:
    """Return whether a guest's minimum sum size is met, or is final because of own terms."""
    return size <= (request.sum_of or 0) or not device.has_default_terms(request.dataset)


def _assess_unasked(device: Presence) -> Approval:
    if not device.takes_consent_requests:
        return UNASKABLE
    return OFFLINE if device.status is not PresenceStatus.ONLINE else RECEIVING


def _describe_step(status: ConsentStatus) -> str:
    if status.approve is None:
        return "the owner taps Allow on the phone's page"
    return f"the owner runs `{status.approve}`"


def _is_met(device: Presence, need: Need) -> bool:
    """Return whether a device's published terms cover a need, as far as an approval matters."""
    request, dataset = need.request, need.request.dataset
    programs = (name for name in need.images if name.startswith(PROGRAM_SCHEME))
    if any(can_run_image(name, device.runtimes, device.programs) for name in programs):
        return True
    if not request.is_purpose:
        guests = (name for name in need.images if not name.startswith(PROGRAM_SCHEME))
        readers = device.readers_of(dataset)
        sizes = (device.min_sum_size(dataset, g) for g in guests if device.may_read(dataset, g))
        is_open = readers is None or ANY_READER in readers
        return is_open or any(_is_sum_settled(device, request, size) for size in sizes)
    if device.allows_purpose(dataset, request.subject) is False:
        return False
    # An owner's own conditions are final, but the default ones can be loosened.
    return not device.has_default_terms(dataset) or _meets_conditions(device, need)


def _meets_conditions(device: Presence, need: Need) -> bool:
    request, dataset = need.request, need.request.dataset
    image = device.choose_image(dataset, " ".join(need.images))
    if request.subject == TREES_PURPOSE:
        return device.min_sum_size(dataset, image, TREES_PURPOSE) <= (request.sum_of or 0)
    wanted = request.settings or {}
    policies = device.policies_for(dataset, image, request.subject) if wanted else ()
    return all(_allows_settings(policy.settings or {}, wanted) for policy in policies)


def _allows_settings(settings: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    least = settings.get(MIN_COUNT_SETTING)
    if isinstance(least, int) and least > wanted.get(MIN_COUNT_SETTING, least):
        return False
    return bool(settings.get(PER_DEVICE_SETTING) or not wanted.get(PER_DEVICE_SETTING))
