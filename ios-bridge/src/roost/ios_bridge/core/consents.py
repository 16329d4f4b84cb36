"""Relays requests for consent to a phone, and describes its owner's answers in its presence.

The phone stores the answers and enforces them, so the bridge holds only the latest requests.
"""

from dataclasses import replace
from typing import Any, Final

from roost.agent.task import Phase
from roost.ios_bridge.core.events import ConsentRequestRead
from roost.ios_bridge.core.state_changes import Changes
from roost.ios_bridge.core.states import HeldForPhone, PhoneConnection, RelayedConsent
from roost.protocol.phone.messages import MAX_CONSENT_QUESTIONS, ConsentQuestion, PhoneTerms
from roost.protocol.task.consent import (
    DIGEST_SCHEME,
    MAX_CONSENTS,
    ConsentRequest,
    ConsentState,
    ConsentStatus,
)
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.runtimes import CONSENT_IMAGE

REFUSAL_CODES: Final = (MessageCode.NEEDS_CONSENT, MessageCode.CONSENT_WITHDRAWN)
"""The message codes that a phone may report. The others describe the manager or the bridge."""


def is_consent_task(held: HeldForPhone) -> bool:
    """Return whether a task carries a request for consent, which the bridge handles itself."""
    return held.spec is not None and held.spec.image == CONSENT_IMAGE


def on_consent_request(changes: Changes, event: ConsentRequestRead) -> None:
    """Hold a request for the phone's owner, and end the task that carried it."""
    held = changes.held(event.device, event.task_id)
    if held is not None and (held.attempt, held.phase) == (event.attempt, Phase.PREPARING):
        link = changes.link(event.device)
        others = (other for other in link.consents if other.request.id != event.request.id)
        consents = (*others, RelayedConsent(event.request, event.subject, event.task_id))
        latest = consents[-MAX_CONSENT_QUESTIONS:]
        changes.set_phone_connection(event.device, replace(link, consents=latest))
    changes.step(event)


def list_new_questions(link: PhoneConnection) -> tuple[ConsentQuestion, ...]:
    """Return a question for each requested subject that the phone has not listed yet."""
    terms = get_terms(link)
    if terms is None:
        return ()
    labels = {relayed.subject: relayed.request.label for relayed in link.consents}
    return tuple(
        ConsentQuestion(subject=subject, label=label)
        for subject, label in labels.items()
        if _find_state(subject, terms) is None
    )


def get_terms(link: PhoneConnection) -> PhoneTerms | None:
    """Return what a phone's owner allows, or None if the phone reports no terms."""
    return None if link.last_state is None else link.last_state.terms


def describe_terms(link: PhoneConnection) -> dict[str, Any]:
    """Return the fields of a presence that state a phone's terms, as those of a proplet do."""
    terms = get_terms(link)
    if link.last_state is None or terms is None:
        return {}
    mounts = link.last_state.mounts
    readers = {DIGEST_SCHEME + digest: 0 for digest in terms.readers}
    return {
        "guarded": mounts,
        "readers": dict.fromkeys(mounts, readers),
        "purposes": dict.fromkeys(mounts, terms.purposes),
        "consents": _list_statuses(link.consents, terms, mounts),
    }


def _find_state(subject: str, terms: PhoneTerms) -> str | None:
    """Return a subject's state on a phone, or None if the phone has not listed the subject."""
    is_allowed = subject in terms.purposes or subject.removeprefix(DIGEST_SCHEME) in terms.readers
    return ConsentState.APPROVED if is_allowed else terms.consents.get(subject)


def _list_statuses(
    relayed: tuple[RelayedConsent, ...], terms: PhoneTerms, mounts: tuple[str, ...]
) -> tuple[ConsentStatus, ...]:
    """Return the relayed requests, and then the other subjects that the phone lists."""
    statuses = {
        each.request.id: ConsentStatus(
            id=each.request.id,
            dataset=each.request.dataset,
            subject=each.subject,
            state=_find_state(each.subject, terms) or ConsentState.PENDING,
            delivery=each.task_id,
        )
        for each in relayed
    }
    for subject, state in terms.consents.items():
        for mount in mounts:
            request_id = ConsentRequest(dataset=mount, subject=subject).id
            status = ConsentStatus(id=request_id, dataset=mount, subject=subject, state=state)
            statuses.setdefault(request_id, status)
    return tuple(statuses.values())[:MAX_CONSENTS]
