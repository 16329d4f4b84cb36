"""The log events of a round's progress, with the summaries that the text format shows."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from roost.chassis.effects import Note, note
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import (
    base_evaluation,
    first_task_failures,
    mean_metrics,
    round_duration_s,
    total_samples,
)
from roost.coordinator.core.round.state import Round
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.objective import metric_of

_SUMMARY_METRICS: Final = 2


def build_start_event(round_: Round) -> Note:
    """Build the log event for a round whose request is valid."""
    policy = round_.policy
    fields: dict[str, Any] = {
        "k": policy.k,
        "invited": round_.tally.invited,
        "timeout_s": policy.timeout_s,
    }
    event = note("round.started", round_id=round_.round_id, base=round_.model_uri, **fields)
    summary = {"round_id": round_.round_id, "base": _shorten(round_.model_uri), **fields}
    return replace(event, summary=tuple(summary.items()))


def build_update_event(round_: Round, sender: str, num_samples: int, staleness: int) -> Note:
    """Build the log event for an accepted update."""
    fields: dict[str, Any] = {
        "round_id": round_.round_id,
        "participant": sender,
        "updates": round_.tally.updates,
        "k": round_.policy.k,
        "num_samples": num_samples,
    }
    event = note("update.accepted", **fields, staleness=staleness)
    return event if staleness else replace(event, summary=tuple(fields.items()))


def build_end_event(context: RoundContext) -> Note:
    """Build the single log event for a finished round."""
    round_ = context.round
    completed = round_.status is RoundStatus.COMPLETED
    fields: dict[str, Any] = {
        "round_id": round_.round_id,
        "base": round_.model_uri,
        "model": round_.outcome.model_topic,
        "updates": round_.tally.updates,
        "invited": round_.tally.invited,
        "k": round_.policy.k,
        "samples": total_samples(context),
        "metrics": mean_metrics(context),
        "base_evaluation": base_evaluation(context),
        "refusals": dict(round_.rejections.by_reason),
        "failures": round_.tally.failures or None,
        "failed": first_task_failures(context),
        "seconds": round_duration_s(round_),
        "message": round_.outcome.message,
    }
    fields = {name: value for name, value in fields.items() if value not in (None, "", {})}
    event = note(
        "round.completed" if completed else "round.failed",
        "info" if completed and round_.outcome.worse_than is None else "warning",
        round_.outcome.reason,
        **fields,
    )
    return replace(event, summary=tuple(_summarize(round_, fields).items()))


def _summarize(round_: Round, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a finished round's result and main metrics, and whatever went wrong."""
    summary: dict[str, Any] = {"round_id": round_.round_id}
    if round_.status is not RoundStatus.COMPLETED:
        summary |= {name: fields[name] for name in ("updates", "k", "invited")}
    elif topic := round_.outcome.model_topic:
        summary |= {"model": _shorten(topic), "updates": fields["updates"]}
        summary |= _select_metrics(fields.get("metrics", {}), round_, summary)
    else:
        summary |= {"evaluated": _shorten(round_.model_uri), "updates": fields["updates"]}
        summary |= _select_metrics(fields.get("base_evaluation", {}), round_, summary)
    message = fields.get("message", "")
    failed = {name: text for name, text in fields.get("failed", {}).items() if text not in message}
    return summary | {
        "refusals": fields.get("refusals"),
        "failed": failed,
        "message": message or None,
    }


def _select_metrics(
    metrics: Mapping[str, float], round_: Round, taken: Mapping[str, Any]
) -> dict[str, float]:
    """Return the objective, the accuracy and the loss, or else the first other metrics."""
    preferred = (metric_of(round_.metrics.objective or ""), "accuracy", "loss")
    names = [name for name in dict.fromkeys(preferred) if name in metrics and name not in taken]
    others = [name for name in metrics if name not in taken and name != NUM_SAMPLES]
    return {name: metrics[name] for name in (names or others)[:_SUMMARY_METRICS]}


def _shorten(topic: str) -> str:
    return topic.rpartition("/")[2]
