"""Removal of tasks' output from the states of rounds and experiments (`roost.wire.redaction`)."""

from typing import Any, Final

from roost.protocol.round.notices import NoticeCode
from roost.wire.redaction import HIDDEN, hide_text

STILL_TRAINING_PREFIX: Final = "missing: it still trained"
"""The prefix of the verdict on an update that may still count in a later round."""
_PUBLIC_CODES: Final = (
    NoticeCode.UNCHANGED,
    NoticeCode.NO_CONTRIBUTION,
    NoticeCode.NO_METRICS,
    NoticeCode.METRICS,
    NoticeCode.OMITTED,
    NoticeCode.MODEL_WORSE,
    NoticeCode.PROMOTION,
    NoticeCode.STILL_IMPROVING,
)
"""The notices that consist of the coordinator's own words, device names and metrics."""
_DEVICE_FIELDS: Final = frozenset({
    "v", "round_id", "outcome", "reason", "model_version", "model_topic", "model_digest",
    "base_model", "updates", "staleness", "verdicts", "measure_on", "duration_s",
})  # fmt: skip
"""The fields of a round's outcome that depend on no device's data or output."""


def redact_experiment(state: dict[str, Any]) -> None:
    """Hide the text that can quote a task's output in the JSON of an `ExperimentState`."""
    hide_text(state, "message")
    _redact_notices_and_failures(state)


def _redact_notices_and_failures(report: dict[str, Any]) -> None:
    for notice in report.get("notices", ()):
        if notice.get("code") not in _PUBLIC_CODES:
            hide_text(notice, "text")
    for failure in report.get("device_failures", ()):
        hide_text(failure, "text")


def redact_round(report: dict[str, Any]) -> None:
    """Reduce the explanations in the JSON of a `RoundState` or `RoundComplete` to reason codes.

    An explanation can quote a task's error, or the text that it printed instead of an update.
    """
    _redact_notices_and_failures(report)
    hide_text(report, "message", "last_refusal")
    for reasons in (report.get("failed", {}), report.get("verdicts", {})):
        for participant, reason in reasons.items():
            code, _, explanation = reason.partition(":")
            if explanation and not reason.startswith(STILL_TRAINING_PREFIX):
                reasons[participant] = f"{code}: {HIDDEN}"


def reduce_to_verdicts(outcome: dict[str, Any]) -> None:
    """Remove all metrics, sample counts and explanations from the JSON of a `RoundComplete`.

    A child site reads the rest, to learn whether its update was aggregated.
    """
    for name in outcome.keys() - _DEVICE_FIELDS:
        del outcome[name]
    verdicts = outcome.get("verdicts", {})
    verdicts.update({name: verdict.partition(":")[0] for name, verdict in verdicts.items()})
