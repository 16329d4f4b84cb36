"""Presences of devices with the default terms, approvals and requests for consent."""

from roost.client_wasm import guest_digest, stats_guest_digest
from roost.protocol.task.consent import ConsentRequest, ConsentStatus
from roost.protocol.task.owner_policy import ANY_PROGRAM, MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.runtimes import CONSENTS, INT32_SUMS, SUMS

OWN_DIGEST = "ab" * 32
OWN_GUEST = f"blob:operator/{OWN_DIGEST}"
APPROVE = "roost program approve 1a2b"
TRAINING_READER, STATISTICS_READER = f"sha256:{guest_digest()}", f"sha256:{stats_guest_digest()}"
DEFAULT_POLICIES = (
    MountPolicy(images=(TRAINING_READER,), purposes={"training": 1}),
    MountPolicy(
        images=(STATISTICS_READER,),
        purposes={"statistics": 1},
        sum_of=3,
        settings={"min_count": 5, "min_subset": 5},
    ),
    MountPolicy(images=(ANY_PROGRAM,)),
)


def default_device(name="a", dataset="train", **fields) -> Presence:
    """Return an online device whose only dataset has the default terms."""
    usual = {
        "status": PresenceStatus.ONLINE,
        "runtimes": ("wasm", "program", SUMS, INT32_SUMS, CONSENTS),
        "mounts": (dataset,),
        "guarded": (dataset,),
        "default_terms": (dataset,),
        "default_policies": DEFAULT_POLICIES,
        "purposes": {},
    }
    return Presence(proplet_id=name, boot_id="b", **usual | fields)


def with_status(device: Presence, request: ConsentRequest, state: str, **fields) -> Presence:
    """Return a device that also lists a request in the given state."""
    usual = {"subject": request.subject, "approve": APPROVE if state == "pending" else None}
    status = ConsentStatus(id=request.id, dataset=request.dataset, state=state, **usual | fields)
    return device.model_copy(update={"consents": (*(device.consents or ()), status)})


def with_approval(device: Presence, request: ConsentRequest) -> Presence:
    """Return a device whose terms have an entry for a request."""
    dataset, subject = request.dataset, request.subject
    readers = {"auc": TRAINING_READER, "training": TRAINING_READER}
    reader = readers.get(subject, STATISTICS_READER) if request.is_purpose else subject
    purposes = {subject: 1} if request.is_purpose else {}
    policy = MountPolicy(
        images=(reader,), purposes=purposes, sum_of=request.sum_of, settings=request.settings
    )
    terms = {"readers": {reader: request.sum_of or 0}, "policies": (policy,), "purposes": purposes}
    return device.model_copy(update={name: {dataset: value} for name, value in terms.items()})
