"""Entry actions for each round status: collect, aggregate, publish and report the outcome."""

from collections.abc import Callable, Mapping
from typing import Final

from roost.chassis.effects import ClearTimer, SetTimer
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import (
    Average,
    CancelFetches,
    DropOutgoing,
    FetchModel,
    SpooledUpdate,
)
from roost.coordinator.core.model import ancestry, versioning
from roost.coordinator.core.model.state import BaseModelVersion
from roost.coordinator.core.round import admission, privacy_accounting, retries, transfers
from roost.coordinator.core.round.base_notices import report_older_base
from roost.coordinator.core.round.completion_notices import record_warnings
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit.effects import BuildTreeModel
from roost.coordinator.core.round.fit.state import FIT
from roost.coordinator.core.round.fit.steps import close_fit, open_fit
from roost.coordinator.core.round.objective import declared_objective, experiment_of
from roost.coordinator.core.round.pooling import discard_pooled_values, record_pooled_metrics
from roost.coordinator.core.round.removed_participants import exclude_removed_participants
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.round.task_tracking import (
    FIRST_CHECK_S,
    cancel_running_tasks,
    confirm_held_tasks,
    discard_updates,
    missing_data_timer_key,
    schedule_missing_data_check,
)
from roost.coordinator.core.round.training_warnings import check_test_result, find_degradation
from roost.coordinator.core.round.unfit_participants import exclude_unfit_participants
from roost.coordinator.core.round.update_validation import reject_held_updates
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.formats.model_label import has_configured_copy
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.topics import model_name


def fetch_base_model(context: RoundContext, base: BaseModelVersion) -> None:
    """Fetch the base model, against which updates are validated."""
    context.emit(FetchModel(context.round.round_id, context.round.model_uri, base.digest))


def _open(context: RoundContext) -> None:
    round_ = context.round
    assert context.index is not None
    entry = context.index.find(round_.model_uri)
    assert entry is not None
    report_older_base(context, context.index)
    binary = entry.form == ModelFormat.SAFETENSORS
    base = BaseModelVersion(entry.version, entry.digest, entry.size, binary)
    context.update_round(base=base)
    context.emit(ClearTimer(f"prepare/{round_.round_id}"))
    if round_.policy.is_fit:
        open_fit(context)
        return
    transfers.scale_default_timeout(context)
    exclude_unfit_participants(context)
    exclude_removed_participants(context)
    admission.decide(context.changes, round_.start_sha256, accepted=True)
    confirm_held_tasks(context)
    policy = context.round.policy
    if policy.is_summed and policy.deadline_s is not None and not policy.waits:
        # A sum closes at its tasks' deadline, which is later than the round's.
        context.emit(SetTimer(f"attend/{round_.round_id}", round_.started_at + policy.timeout_s))
    if policy.is_summed and context.round.has_large_model:  # A large total gets more time.
        context.set_deadline_timer()
    privacy_accounting.record_spend(context)
    schedule_missing_data_check(context, context.at + FIRST_CHECK_S)
    if not round_.is_evaluation:
        fetch_base_model(context, base)


def _aggregating(context: RoundContext) -> None:
    context.changes.put(kinds.STATUS_SINCE, context.round.round_id, context.at)
    context.update_group("metrics", objective=declared_objective(context))
    record_pooled_metrics(context)
    round_ = context.round
    assert round_.base is not None
    if round_.is_evaluation:
        _close(context)
        return
    if (fit := context.changes.get(FIT, round_.round_id)) is not None:
        assert fit.checkpoint is not None
        context.emit(BuildTreeModel(round_.round_id, fit.checkpoint))
        _close(context)
        return
    averaging = round_.policy.averaging
    share = context.secure_sum.share if context.secure_sum else None
    updates = tuple(
        SpooledUpdate(
            update.spool,
            update.num_samples,
            update.metrics if averaging else {},
            update.late,
            share,
        )
        for update in context.accepted_updates()
    )
    senders = (name for name, participant in context.participants() if participant.accepted)
    clients = tuple(senders) if averaging and share is None else ()
    listed = context.index.find(round_.model_uri) if context.index else None
    line = context.index.models.get(model_name(round_.model_uri)) if context.index else None
    is_copied = line is not None and has_configured_copy(line, round_.base.digest)
    sha256 = listed.sha256 if listed and (listed.version == 0 or is_copied) else None
    inputs = (round_.model_uri, round_.base.digest, updates, averaging, clients, sha256)
    context.emit(Average(round_.round_id, *inputs))
    _close(context)


def _publishing(context: RoundContext) -> None:
    """Record when a round entered the publishing status.

    Every step in that status already sends the model.

    For an evaluation round, the model server reads the results from the round's state.
    """
    context.changes.put(kinds.STATUS_SINCE, context.round.round_id, context.at)


def _completed(context: RoundContext) -> None:
    publication, index = context.round.publication, context.index
    if context.round.is_evaluation:
        decline = check_test_result(context, experiment_of(context))
        record_warnings(context, decline)
        context.update_group("outcome", ended_at=context.at)
        return
    assert publication is not None
    assert index is not None
    version = versioning.find_in_index(publication, index)
    assert version is not None
    close_fit(context)
    ancestry.forget_unlisted(context.changes, index)
    context.changes.put(ancestry.KIND, version.topic, publication.ancestry)
    context.update_group("metrics", objective=declared_objective(context))
    decline = find_degradation(context, context.round.metrics.objective)
    record_warnings(context, decline)
    worse_than = decline and decline.rollback_version
    context.update_group("outcome", version=version.version, model_topic=version.topic)
    context.update_group("outcome", worse_than=worse_than, ended_at=context.at)
    context.emit(versioning.clear_retry_timer(publication), DropOutgoing(context.round.round_id))


def _failed(context: RoundContext) -> None:
    if context.round.base is None:
        admission.decide(context.changes, context.round.start_sha256, accepted=False)
    if (publication := context.round.publication) is not None:
        context.emit(
            versioning.clear_retry_timer(publication), DropOutgoing(publication.publish_id)
        )
    context.update_group("stragglers", max_staleness=0)
    context.update_round(publication=None)
    privacy_accounting.record_spend(context)
    discard_pooled_values(context)
    close_fit(context)
    _close(context)
    context.update_group("outcome", ended_at=context.at)


def _close(context: RoundContext) -> None:
    """Close a round to further updates: clear its timers and cancel its tasks.

    Tasks that the next round takes over keep running.
    """
    context.emit(*(ClearTimer(key) for key in _timers(context.round)))
    discard_updates(context)
    retries.close(context)
    if not context.round.stragglers.max_staleness:
        cancel_running_tasks(context)
        reject_held_updates(context)
        missing = context.participants_without_update()
        awaits_total = context.secure_sum is not None and context.secure_sum.is_lost
        if awaits_total or any(context.is_fetch_pending(proplet_id) for proplet_id, _ in missing):
            context.emit(CancelFetches(context.round.round_id))


def _timers(round_: Round) -> tuple[str, ...]:
    """Return the keys of all timers a round may have."""
    kinds = ("prepare", "deadline", "grace", "base", "attend")
    return (*(f"{kind}/{round_.round_id}" for kind in kinds), missing_data_timer_key(round_))


ENTRY_ACTIONS: Final[Mapping[RoundStatus, Callable[[RoundContext], None]]] = {
    RoundStatus.OPEN: _open,
    RoundStatus.AGGREGATING: _aggregating,
    RoundStatus.PUBLISHING: _publishing,
    RoundStatus.COMPLETED: _completed,
    RoundStatus.FAILED: _failed,
}
"""The entry action for each status. `PREPARING` has none, because it is the initial status."""
