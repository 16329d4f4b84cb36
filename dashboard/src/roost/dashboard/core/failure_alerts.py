"""Alerts for failures, which are listed for as long as their experiment or round is retained."""

import hashlib
from collections.abc import Container, Iterator, Sequence
from itertools import islice
from typing import Final

from pydantic import Field
from roost.client.state.entity_summaries import EntitySummary
from roost.client.state.read_model import EntityKind, ReadModel, format_topic
from roost.dashboard.core import failure_text
from roost.dashboard.core.response_builders import experiment_id_of_round
from roost.dashboard.core.response_models import ResponseModel
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, RoundStatus
from roost.protocol.round.notices import DeviceFailure
from roost.protocol.round.topics import EXPERIMENT_STATE, ROUND_COMPLETE
from roost.wire.topic import Topic

MAX_ALERTS: Final = 50


class FailureAlert(ResponseModel):
    """An experiment or a round that failed, or in which a device failed."""

    key: str = Field(description="identity for dismissal; changes with each new device or cause")
    kind: str = Field(description="experiment or round")
    id: str
    what: str = Field(description="short summary")
    why: str = Field(description="the devices and causes")
    task_id: str | None = Field(description="a failed task, whose state has any traceback")


def build_failure_alerts(site: ReadModel) -> list[FailureAlert]:
    """Return an alert for each of the newest experiments and rounds with a failure."""
    experiments = list(islice(_experiment_alerts(site), MAX_ALERTS))
    rounds = islice(_round_alerts(site, {alert.id for alert in experiments}), MAX_ALERTS)
    return sorted(
        (*islice(_promotion_alerts(site), MAX_ALERTS), *experiments, *rounds),
        key=lambda alert: -site.summaries(EntityKind(alert.kind))[alert.id].ended_at,
    )


def _experiment_alerts(site: ReadModel) -> Iterator[FailureAlert]:
    for line in _with_failures(site, EntityKind.EXPERIMENT, EXPERIMENT_STATE):
        state = site.require_message(EXPERIMENT_STATE, ExperimentState, line.id)
        has_failed = state.state is ExperimentStatus.FAILED
        failures = (
            failure_text.final_failures(site, state) if has_failed else state.device_failures or ()
        )
        why = failure_text.explain_failures(failures) or state.message or ""
        yield _build_alert(site, EntityKind.EXPERIMENT, line, failures, why)


def _promotion_alerts(site: ReadModel) -> Iterator[FailureAlert]:
    """Yield an alert for each experiment whose latest candidate was not promoted."""
    for line in site.summaries(EntityKind.EXPERIMENT).descending():
        message = site.retained.get(format_topic(EXPERIMENT_STATE, line.id))
        if message is None or b'"promotion":{' not in message.payload:
            continue
        decision = site.require_message(EXPERIMENT_STATE, ExperimentState, line.id).promotion
        if decision is not None and decision.needs_attention and not decision.is_within_noise:
            yield FailureAlert(
                key=hashlib.sha256(f"{line.id} {decision.candidate}".encode()).hexdigest()[:16],
                kind=EntityKind.EXPERIMENT,
                id=line.id,
                what=f"Experiment {line.id} did not promote its candidate",
                why=decision.text,
                task_id=None,
            )


def _round_alerts(site: ReadModel, reported: Container[str | None]) -> Iterator[FailureAlert]:
    for line in _with_failures(site, EntityKind.ROUND, ROUND_COMPLETE):
        experiment = experiment_id_of_round(line.id)
        # An experiment outlives a failed evaluation, and records its devices' failures.
        is_auxiliary = experiment is not None and not line.id[-1].isdecimal()
        if experiment not in reported and not is_auxiliary:
            failures = failure_text.round_failures(site, line.id)
            why = failure_text.explain_round_failure(site, line.id)
            yield _build_alert(site, EntityKind.ROUND, line, failures, why)


def _with_failures(site: ReadModel, kind: EntityKind, topic: Topic) -> Iterator[EntitySummary]:
    """Yield the entities that failed or list a failure, newest first, without parsing them."""
    for line in site.summaries(kind).descending():
        message = site.retained.get(format_topic(topic, line.id))
        if line.status == RoundStatus.FAILED or (
            message is not None and b'"device_failures":[{' in message.payload
        ):
            yield line


def _build_alert(
    site: ReadModel,
    kind: EntityKind,
    line: EntitySummary,
    failures: Sequence[DeviceFailure],
    why: str,
) -> FailureAlert:
    subject = "A device" if len({failure.device for failure in failures}) == 1 else "Devices"
    what = (
        f"{kind.capitalize()} {line.id} failed"
        if line.status == RoundStatus.FAILED
        else f"{subject} failed in {kind} {line.id}"
    )
    identity = what, sorted((failure.device, failure.cause) for failure in failures)
    tasks = (summary.task_id for summary in failure_text.summarize_failures(site, failures))
    return FailureAlert(
        key=hashlib.sha256(repr(identity).encode()).hexdigest()[:16],
        kind=kind,
        id=line.id,
        what=what,
        why=why,
        task_id=next(filter(None, tasks), None),
    )
