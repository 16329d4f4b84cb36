"""The coordinator's retained state: what is running, and rejections that belong to no round."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, SetTimer, note
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.aggregation.strategy_loader import has_custom_strategy_directory
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.states import CoordinatorStatus
from roost.protocol.round.messages import CoordinatorState
from roost.protocol.round.privacy import Mechanisms
from roost.protocol.round.topics import COORDINATOR_STATE, model_name, unquantized_topic
from roost.wire.refusal import Refusal

REFUSALS_EVERY_S: Final = 1.0
STATUS: Final[Kind[CoordinatorStatus]] = Kind("ledger")
"""It keeps the name under which earlier releases stored it."""
STATUS_TIMER: Final = "ledger"


def count_refusal(changes: StateChanges, at: float, refusal: Refusal, detail: str) -> None:
    """Count and log a rejection that belongs to no round, and publish it within a second."""
    status: CoordinatorStatus = changes.get(STATUS, "") or CoordinatorStatus()
    count = status.refusals.get(refusal.name, 0) + 1
    message = f"{refusal.name} ({refusal.code}): {detail}. {refusal.cure}"
    changes.emit(note("order.refused", "warning", refusal.name, why=message))
    refusals = {**status.refusals, refusal.name: count}
    after = replace(status, refusals=refusals, last_refusal=message[:4096])
    due = status.refusal_shown_at + REFUSALS_EVERY_S
    if at >= due:
        _write(changes, replace(after, refusal_shown_at=at))
    else:
        # A flood of invalid requests must not become a flood of retained messages.
        changes.put(STATUS, "", after)
        changes.emit(SetTimer(f"{STATUS_TIMER}/", due))


def publish_refusals(changes: StateChanges, at: float) -> None:
    """Publish the coordinator's state with the rejections counted since it was last published."""
    status: CoordinatorStatus = changes.get(STATUS, "") or CoordinatorStatus()
    _write(changes, replace(status, refusal_shown_at=at))


def publish_running_rounds(changes: StateChanges) -> None:
    """Publish the running rounds and experiments if they changed or were never published."""
    stored = changes.get(STATUS, "")
    status = stored or CoordinatorStatus()
    rounds = (
        round_.round_id for round_ in changes.all(kinds.ROUND).values() if not round_.status.final
    )
    experiments = (
        run.experiment_id
        for run in changes.all(kinds.EXPERIMENT).values()
        if not run.status.final or run.results.baselines
    )
    after = replace(status, open_rounds=tuple(rounds), running_experiments=tuple(experiments))
    if after != stored:
        _write(changes, after)


def publish_unowned_models(changes: StateChanges, names: tuple[str, ...]) -> None:
    """Publish the list of models whose versions this coordinator does not assign, if it changed."""
    status: CoordinatorStatus = changes.get(STATUS, "") or CoordinatorStatus()
    if names != status.unadopted:
        _write(changes, replace(status, unadopted=names))


def publish_unrecorded_privacy_spend(
    changes: StateChanges, carried: Mapping[str, Mechanisms]
) -> None:
    """Publish the privacy spend that no version records yet, if it changed."""
    status: CoordinatorStatus = changes.get(STATUS, "") or CoordinatorStatus()
    if carried != status.spent_beside:
        _write(changes, replace(status, spent_beside=carried))


def _list_active_models(changes: StateChanges, status: CoordinatorStatus) -> tuple[str, ...]:
    """Return the names of the models that are being trained or evaluated."""
    rounds = [changes.get(kinds.ROUND, round_id) for round_id in status.open_rounds]
    experiments = [changes.get(kinds.EXPERIMENT, run_id) for run_id in status.running_experiments]
    uris = [run.model_uri for run in rounds if run] + [run.model_uri for run in experiments if run]
    topics = map(unquantized_topic, uris)
    return tuple(sorted({model_name(topic) or topic for topic in topics}))


def _write(changes: StateChanges, status: CoordinatorStatus) -> None:
    changes.put(STATUS, "", status)
    state = CoordinatorState(
        open_rounds=status.open_rounds,
        running_experiments=status.running_experiments,
        active_models=_list_active_models(changes, status),
        unadopted=status.unadopted,
        spent_beside=dict(status.spent_beside),
        custom_strategies=has_custom_strategy_directory(),
        refusals=dict(status.refusals),
        last_refusal=status.last_refusal,
    )
    changes.emit(Publish(COORDINATOR_STATE.template, state.encode(), retain=True))
