"""The model server's audit records: requests to publish, delete, retain and promote versions."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from roost.chassis.audit import (
    REJECTED,
    AuditOutcome,
    AuditRecord,
    credit_coordinator,
    find_rejection,
    has_note,
    request_entry,
    root_id,
)
from roost.chassis.core import Decision, StateView
from roost.chassis.received_message import ReceivedMessage
from roost.model_server.core import kinds
from roost.model_server.core.events import (
    InvalidModelSubmitted,
    ModelManifestArrived,
    ModelSubmitted,
    OperatorRequestReceived,
)
from roost.model_server.core.publish_validation import publish_id
from roost.model_server.core.states import Version
from roost.wire.refusal import sanitize_text

_PUBLISH: Final = "publish model"
_SUCCEEDED: Final = "succeeded"


def audit(
    event: Any, received: ReceivedMessage | None, decision: Decision, _before: StateView
) -> Iterator[AuditRecord]:
    """Yield the audit records of one decision."""
    if isinstance(event, ModelSubmitted | InvalidModelSubmitted):
        yield from _submission_records(event, received, decision)
    elif received is None:
        return
    elif isinstance(event, ModelManifestArrived) and not has_note(decision, "model.repeated"):
        entry = credit_coordinator(request_entry(received, _PUBLISH), received)
        yield replace(entry, key=event.manifest.digest)
    elif isinstance(event, OperatorRequestReceived):
        entry = request_entry(received, f"{event.request.action} model", event.request.name)
        entry = credit_coordinator(entry, received)
        if (reason := find_rejection(decision, "request.refused", "model.refused")) is not None:
            yield entry.rejected(reason)
        elif alias := decision.puts.get((kinds.PRODUCTION, event.request.name)):
            move = alias.promotions[-1]
            replaced = "" if move.previous is None else f" replaces version {move.previous}"
            detail = sanitize_text(f"version {move.version}{replaced}; {move.describe()}")
            yield replace(entry, outcome=_SUCCEEDED, detail=detail)
        elif has_note(decision, "request.performed"):
            yield replace(entry, outcome=_SUCCEEDED)


def _submission_records(
    event: ModelSubmitted | InvalidModelSubmitted,
    received: ReceivedMessage | None,
    decision: Decision,
) -> Iterator[AuditRecord]:
    """Yield the entry of an inline model, or the outcome of one that was sent as a blob."""
    reason = sanitize_text(find_rejection(decision, "model.refused") or "")
    outcome, label = REJECTED if reason else _SUCCEEDED, event.label
    versions = (state for state in decision.puts.values() if isinstance(state, Version))
    subject = "" if label is None else label.name
    if (version := next(versions, None)) is not None:
        subject = version.topic.rpartition("/")[2]
    batch = root_id(publish_id(label)) if label is not None and label.publish_id else ""
    if received is None:
        for digest in filter(None, (event.sha256, getattr(event, "blake3", None))):
            yield AuditOutcome(digest, outcome, reason, subject, batch)
    elif not has_note(decision, "model.repeated"):
        entry = request_entry(received, _PUBLISH, subject, with_payload=False)
        entry = credit_coordinator(entry, received)
        yield replace(entry, outcome=outcome, detail=reason, batch=batch)
