"""A summary of rounds that failed recently, or made their model much worse."""

from collections.abc import Collection, Iterator, Mapping
from datetime import UTC, datetime
from math import inf
from typing import NamedTuple

from roost.client.state.read_model import EntityKind, ReadModel
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.refusals import BAD_POLICY, UNKNOWN_MODEL, UNKNOWN_PARTICIPANT
from roost.protocol.round.topics import EXPERIMENT_STATE, MODEL, QUANTIZED_MODEL
from roost.protocol.task.failure_remedies import suggest_remedy
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.refusal import MALFORMED

_RECENT_S = 86_400.0
_RECOVERED_ACCURACY_RATIO = 0.9
_REQUEST_MISTAKES = (MALFORMED.name, BAD_POLICY.name, UNKNOWN_MODEL.name, UNKNOWN_PARTICIPANT.name)


class _RunOutcome(NamedTuple):
    """The outcome of a finished round or experiment.

    Attributes:
        at: When it ended, in Unix seconds.
        subject: Its kind and ID.
        model: The name of its model.
        why: The reason it failed, or None if it did not.
        details_command: The command that shows the details.
    """

    at: float
    subject: str
    model: str
    why: str | None
    details_command: str


def check_failed_training(
    site: ReadModel, now: float, reported: Collection[str] = ()
) -> Iterator[Finding]:
    """Report models whose most recent round or experiment failed within the last day.

    Older failures are ignored, since the model has probably been abandoned or replaced. So are the
    rounds of the experiments in `reported`, which have an open problem.
    """
    failures: dict[str, list[_RunOutcome]] = {}
    for end in sorted((*_training_rounds(site), *_failed_experiments(site))):
        before = failures.pop(end.model, [])
        if end.why is not None:
            failures[end.model] = [*before, end]
    for first, end in ((streak[0], streak[-1]) for streak in failures.values()):
        experiment = end.subject.removeprefix("round ").rpartition(DERIVED_SEPARATOR)[0]
        if now - end.at < _RECENT_S and experiment not in reported:
            yield fault_finding(
                f"model {end.model}",
                "has failed to train",
                suggest_remedy(
                    end.why or "",
                    f"For details, run `{end.details_command}`, or `roost doctor` on a device",
                ),
                since=datetime.fromtimestamp(first.at, UTC),
                why=f"{end.subject} failed: {end.why}",
                level=WARNING,
            )


def check_model_regressions(site: ReadModel, now: float) -> Iterator[Finding]:
    """Report models that regressed within the last day, and were not rolled back or recovered."""
    good: dict[str, Mapping[str, float]] = {}
    bad: dict[str, tuple[float, RoundComplete]] = {}
    for at, outcome in _outcomes(site):
        name = _model_name(outcome.model_topic)
        if outcome.worse_than is not None:
            bad.setdefault(name, (at, outcome))
        elif name not in bad or _has_recovered(outcome.metrics, good.get(name, {})):
            bad.pop(name, None)
            good[name] = outcome.metrics
    for name, (at, outcome) in bad.items():
        history = site.index.models.get(name)
        digests = [version.digest for version in history.versions] if history else []
        rolled_back = bool(digests) and digests[-1] in digests[:-1]
        if name != "?" and now - at < _RECENT_S and not rolled_back:
            yield fault_finding(
                f"model {name}",
                "is much worse",
                f"`roost round show {outcome.round_id}` has the details",
                since=datetime.fromtimestamp(at, UTC),
                why=f"round {outcome.round_id}: {outcome.message}",
                level=WARNING,
            )


def _has_recovered(now: Mapping[str, float], before: Mapping[str, float]) -> bool:
    accurate = now.get("accuracy", inf) >= _RECOVERED_ACCURACY_RATIO * before.get("accuracy", 0.0)
    return accurate and now.get("loss", 0.0) <= 2 * max(1.0, before.get("loss", inf))


def _outcomes(site: ReadModel) -> Iterator[tuple[float, RoundComplete]]:
    """Yield each finished round's end time and outcome, oldest first."""
    for line in sorted(site.summaries(EntityKind.ROUND).values(), key=lambda line: line.ended_at):
        outcome = site.round(line.id).outcome if line.ended_at < inf else None
        if outcome is not None:
            yield line.ended_at, outcome


def _training_rounds(site: ReadModel) -> Iterator[_RunOutcome]:
    """Yield the outcomes of finished training rounds, excluding rejected requests."""
    for line in site.summaries(EntityKind.ROUND).values():
        fields = site.round(line.id).fields
        is_mistake = fields.get("reason") in _REQUEST_MISTAKES or not fields["model_uri"]
        if is_mistake and DERIVED_SEPARATOR not in line.id:  # In an experiment, it stops training.
            continue
        if line.ended_at < inf and not fields.get("measure_on"):
            why = (fields["message"] or "") if line.status == RoundStatus.FAILED else None
            name, command = _model_name(fields["model_uri"]), f"roost round show {line.id}"
            yield _RunOutcome(line.ended_at, f"round {line.id}", name, why, command)


def _failed_experiments(site: ReadModel) -> Iterator[_RunOutcome]:
    """Yield the experiments that failed for a reason other than a failed round."""
    for line in site.summaries(EntityKind.EXPERIMENT).values():
        state = site.require_message(EXPERIMENT_STATE, ExperimentState, line.id)
        last_round = site.summaries(EntityKind.ROUND).get(state.current_round or "")
        by_round = last_round is not None and last_round.status == RoundStatus.FAILED
        if state.state is ExperimentStatus.FAILED and not by_round:
            topic = state.model_topic or str((state.order or {}).get("model_uri"))
            name, command = _model_name(topic), f"roost experiment watch {line.id}"
            yield _RunOutcome(
                line.ended_at, f"experiment {line.id}", name, state.message or "", command
            )


def _model_name(uri: str | None) -> str:
    """Return the model name in a topic, or "?" if there is none, as after an early failure."""
    match = MODEL.match(uri or "") or QUANTIZED_MODEL.match(uri or "")
    return match["name"] if match else "?"
