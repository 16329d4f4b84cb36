"""Reason codes for `roost doctor`, inferred from the text if the sender provided none.

The phrases are those of released services and devices. Never reword them.
"""

# Compatibility: 0.2.0

from collections.abc import Mapping
from typing import Final

from roost.chassis.log_causes import LogCause
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.reason_codes import OfflineCode

_LOG_PHRASES: Final = {
    "another process connected with this client id": LogCause.CLIENT_ID_TAKEN,
    "cannot write to ": LogCause.UNWRITABLE,
}


def offline_reason_code(state: PropletState) -> str | None:
    """Return the code for why an offline proplet is offline, or None if that is unknown."""
    return state.why_code or _infer({"without a goodbye": OfflineCode.LOST}, state.why)


def infer_log_event_cause(fields: Mapping[str, str], why: str) -> str | None:
    """Return the cause of a log event, given its fields and message, or None if it has none."""
    return fields.get("cause") or _infer(_LOG_PHRASES, why)


def _infer(phrases: Mapping[str, str], text: str | None) -> str | None:
    return next((code for phrase, code in phrases.items() if phrase in (text or "")), None)
