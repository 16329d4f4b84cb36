"""Removal of tasks' output from the states and outcomes of rounds (`roost.wire.redaction`)."""

from typing import Any, Final

from roost.wire.redaction import HIDDEN, hide_text

STILL_TRAINING_PREFIXES: Final = ("missing: it still trained", "missing: it still trains")
"""Verdict prefixes, current and legacy, for updates that may still count in a later round."""


def redact_round(report: dict[str, Any]) -> None:
    """Reduce the explanations in the JSON of a `RoundState` or `RoundComplete` to reason codes.

    An explanation can quote a task's error, or the text that it printed instead of an update.
    """
    hide_text(report, "message", "last_refusal")
    for reasons in (report.get("failed", {}), report.get("verdicts", {})):
        for participant, reason in reasons.items():
            code, _, explanation = reason.partition(":")
            if explanation and not reason.startswith(STILL_TRAINING_PREFIXES):
                reasons[participant] = f"{code}: {HIDDEN}"
