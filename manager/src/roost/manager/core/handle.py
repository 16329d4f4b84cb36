"""The manager's core, which routes each event to its handler."""

from collections.abc import Mapping
from typing import Any, Final

from roost.chassis.core import (
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Published,
    Started,
    StateView,
    TimerFired,
)
from roost.chassis.effects import SetTimer, note
from roost.manager.core.changes import BINDINGS, MAX_TASKS, NO_PURPOSES, START_TIMER, ManagerChanges
from roost.manager.core.dispatch import (
    dependencies,
    dispatcher,
    group_selection,
    image_inspection,
    images,
    start_requests,
)
from roost.manager.core.effects import SERVICE_EFFECTS
from roost.manager.core.events import (
    BindingsApplied,
    BindingsRead,
    BindingsRefused,
    ConsumerAnnounced,
    FleetQueried,
    ForwardDropped,
    Heartbeat,
    ImageInspected,
    ImageNotOffered,
    ImageOffered,
    ImageResolved,
    ImageUnresolved,
    InputChanged,
    InputCopied,
    LaunchDecided,
    PresenceArrived,
    PresenceCleared,
    ReportArrived,
    RequestReceived,
)
from roost.manager.core.fleet import alerts, eviction, pacing, pages, proplet_records
from roost.manager.core.handlers import (
    declared_services,
    followed_inputs,
    held_launches,
    image_results,
    late_rollbacks,
    numbered_launches,
    removed_proplets,
    requests,
    rolling_updates,
    rollout_guard,
    schedules,
    task_blobs,
    transient_launches,
    workloads_state,
)
from roost.manager.core.migrations import MIGRATIONS
from roost.manager.core.placement.proplet import LINK, PROPLET
from roost.manager.core.placement.ranking import RANK, RANKED
from roost.manager.core.placement.task_queues import QUEUE, QUEUED
from roost.manager.core.services import fallbacks, membership, started_versions, status
from roost.manager.core.states import (
    DEFERRED_START,
    ENDED,
    ON_DISK_ONLY,
    STORED_KINDS,
    TASK,
    VOLATILE_KINDS,
)
from roost.manager.core.task.effects import STATE_RETENTION_S, TIMER_PREFIX
from roost.wire.purposes import PurposeCatalog

MAX_ENDED: Final = 20_000
PRUNE_SLACK: Final = 1_000
"""The excess over ``MAX_ENDED`` that triggers pruning before the hourly cleanup."""
PRUNE_EVERY_S: Final = 3600.0
_PRUNE: Final = "prune"


class ManagerCore:
    """The manager's decision logic. It is pure: events carry the time."""

    kinds = STORED_KINDS
    volatile: frozenset[str] = VOLATILE_KINDS | {
        BINDINGS,
        PROPLET,
        LINK,
        proplet_records.CHECK_DUE,
        QUEUE,
        QUEUED,
        RANK,
        RANKED,
    }
    cold = ON_DISK_ONLY
    migrations = MIGRATIONS
    effects: tuple[type[Any], ...] = SERVICE_EFFECTS

    def __init__(
        self,
        max_tasks: int = MAX_TASKS,
        counted_from: int = 0,
        alert_after_s: float | None = None,
        *,
        generated_acl: bool = False,
        start_window: int = 0,
        max_proplets: int | None = None,
        topic_prefix: str = "",
        purposes: PurposeCatalog = NO_PURPOSES,
    ) -> None:
        """Configure the core.

        Args:
            max_tasks: The maximum number of open tasks.
            counted_from: A base for attempt numbers that exceeds any used before. Proplets may
                remember attempts that are missing from a restored or lost state.
            alert_after_s: Seconds a device is offline before an alert; None disables alerts.
            generated_acl: Whether the broker enforces the ACL that Roost generates.
            start_window: The maximum number of unanswered start requests, or 0 for no limit.
            max_proplets: The maximum number of known proplets, or None for the default.
            topic_prefix: The prefix of all topics, which counts toward the size of a packet.
            purposes: The release's catalog, which lists the guests that replace released ones.
        """
        self._settings = max_tasks, counted_from, alert_after_s
        self._generated_acl, self._max_proplets = generated_acl, max_proplets
        self._start_window, self._topic_prefix = start_window, topic_prefix
        self._purposes = purposes

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects that an event causes."""
        changes = ManagerChanges(
            view,
            *self._settings,
            generated_acl=self._generated_acl,
            start_window=self._start_window,
            max_proplets=self._max_proplets,
            topic_prefix=self._topic_prefix,
            purposes=self._purposes,
        )
        rollout_guard.cancel_if_outdated(changes, event)
        _HANDLERS[type(event)](changes, event)
        dispatcher.fill_free_slots(changes)
        membership.reconcile_changed_proplets(changes, event.at)
        rolling_updates.advance_affected_updates(changes, event.at)
        late_rollbacks.roll_back_early_crashes(changes, event.at)
        followed_inputs.reconcile_changed_services(changes, event.at)
        _notify_ended(changes, event.at)
        dispatcher.fill_free_slots(changes)
        status.count_changes(changes, event.at)
        start_requests.send_deferred_starts(changes, view.all(DEFERRED_START), event.at)
        task_blobs.store_new(changes)
        numbered_launches.forget_older_tasks(changes)
        if changes.count(ENDED) > MAX_ENDED + PRUNE_SLACK:
            _prune(changes, event.at)
        return changes.decision()


def _notify_ended(changes: ManagerChanges, at: float) -> None:
    """Notify schedules and dependent tasks of ended tasks, which may end further tasks."""
    notified: set[str] = set()
    while ended := [task for task in changes.ended_tasks() if task.id not in notified]:
        for task in ended:
            notified.add(task.id)
            schedules.on_task_ended(changes, task)
            dependencies.on_task_ended(changes, task, at)
        followed_inputs.reconcile_changed_services(changes, at)  # A dependent may be a service.


def _on_started(changes: ManagerChanges, event: Started) -> None:
    changes.rebuild_indexes()
    status.rebuild_counts(changes, event.at)
    dependencies.rebuild_dependents(changes)
    dispatcher.on_connection_change(changes, up=False, at=event.at)
    _prune(changes, event.at)
    proplet_records.schedule_silence_check(changes, event.at)
    schedules.check_soon(changes, event.at)


def _on_connected(changes: ManagerChanges, event: Connected) -> None:
    alerts.on_connected(changes, event.at)
    dispatcher.on_connection_change(changes, up=True, at=event.at)
    start_requests.resend_pending_starts(changes, event.at)
    images.republish_images(changes)
    followed_inputs.watch_all(changes)
    task_blobs.sync_all(changes)
    rolling_updates.on_connected(changes, event.at)
    proplet_records.schedule_silence_check(changes, event.at)


def _on_bindings(changes: ManagerChanges, event: BindingsRead) -> None:
    workloads_state.on_bindings_loaded(changes, event)
    schedules.sync_with_bindings(changes, event.bindings.schedules, event.at)
    declared_services.sync_with_bindings(changes, event)


def _on_presence(changes: ManagerChanges, event: PresenceArrived) -> None:
    dispatcher.on_presence(changes, event)
    started_versions.recover_lost_reports(changes, event.presence, event.at)


def _on_disconnected(changes: ManagerChanges, event: Disconnected) -> None:
    proplet_records.on_disconnected(changes, event.at)
    dispatcher.on_connection_change(changes, up=False, at=event.at)


def _on_timer(changes: ManagerChanges, event: TimerFired) -> None:
    heard_at = event.at if event.heard_at is None else event.heard_at
    if group_selection.finish_discovery(changes, heard_at):
        dispatcher.restore_offline_proplets(changes, event.at)
    if event.key == proplet_records.TIMER:
        proplet_records.check_silent_proplets(changes, event.at, heard_at)
        pacing.announce_idle_period(changes)
        alerts.check_alerts(changes, event.at)
    elif event.key == group_selection.TIMER:
        group_selection.schedule_discovery_check(changes, event.at)
    elif event.key == _PRUNE:
        _prune(changes, event.at)
        task_blobs.sync_all(changes)
    elif event.key == workloads_state.TIMER:
        workloads_state.publish(changes, event.at)
    elif event.key == numbered_launches.TIMER:
        numbered_launches.expire_receipts(changes, event.at, heard_at)
    elif event.key == schedules.TIMER:
        schedules.run_due(changes, event.at)
    else:
        _on_entity_timer(changes, event, heard_at)


def _on_entity_timer(changes: ManagerChanges, event: TimerFired, heard_at: float) -> None:
    """Handle a timer whose key ends with a topic, or the id of an update, a launch or a task."""
    if event.key.startswith((rolling_updates.TIMER, rolling_updates.AWAITS_TIMER)):
        rolling_updates.advance_update(changes, event.key.partition(" ")[2], event.at)
    elif event.key.startswith((status.PUBLISH_TIMER, status.RETRY_TIMER)):
        membership.on_timer(changes, event.key, event.at)
    elif event.key.startswith(status.STEADY_TIMER):
        status.on_steady(changes, event.key.removeprefix(status.STEADY_TIMER), event.at)
    elif event.key.startswith(held_launches.TIMER):
        held_launches.on_timeout(changes, event.key.removeprefix(held_launches.TIMER), event.at)
    elif event.key.startswith(followed_inputs.RETRY_TIMER):
        followed_inputs.retry_copy(changes, event.key.removeprefix(followed_inputs.RETRY_TIMER))
    elif event.key.startswith(START_TIMER):
        start_requests.on_resend_timer(changes, event.key.removeprefix(START_TIMER), event.at)
    else:
        task = changes.get(TASK, event.key.removeprefix(TIMER_PREFIX))
        if task is not None:
            dispatcher.on_task_timer(changes, task, event.at, heard_at)


def _prune(changes: ManagerChanges, at: float) -> None:
    """Delete old or surplus ended tasks, silent proplets and unused images; keep launch records."""
    ended = changes.all(ENDED)
    surplus = len(ended) - MAX_ENDED
    for index, task in enumerate(ended.values()):
        if index >= surplus and task.since + STATE_RETENTION_S > at:
            break
        transient_launches.forget_task(changes, task.id)
        changes.emit(note("task.forgotten", "debug", task_id=task.id))
    transient_launches.forget_ended_series(changes)
    eviction.evict_silent(changes, at)
    images.withdraw_unused_images(changes, at)
    fallbacks.forget_unneeded(changes)
    followed_inputs.withdraw_unused(changes)
    task_blobs.delete_unused(changes)
    image_inspection.forget_unused(changes)
    changes.emit(SetTimer(_PRUNE, at + PRUNE_EVERY_S))


_HANDLERS: Final[Mapping[type[Any], Any]] = {
    Started: _on_started,
    Connected: _on_connected,
    Disconnected: _on_disconnected,
    TimerFired: _on_timer,
    Published: start_requests.on_start_request_sent,
    RequestReceived: requests.on_request,
    ConsumerAnnounced: held_launches.on_consumer_announced,
    LaunchDecided: requests.on_launch_decided,
    ReportArrived: dispatcher.on_report,
    PresenceArrived: _on_presence,
    PresenceCleared: removed_proplets.on_presence_cleared,
    FleetQueried: pages.on_fleet_queried,
    Heartbeat: rolling_updates.on_heartbeat,
    ImageResolved: image_results.on_image_resolved,
    ImageUnresolved: image_results.on_image_resolution_failed,
    ImageInspected: image_results.on_image_inspected,
    ImageOffered: image_results.on_image_published,
    ImageNotOffered: image_results.on_image_publish_failed,
    InputChanged: followed_inputs.on_input_changed,
    InputCopied: followed_inputs.on_input_copied,
    BindingsRead: _on_bindings,
    BindingsRefused: workloads_state.on_bindings_rejected,
    BindingsApplied: workloads_state.on_bindings_applied,
    ForwardDropped: workloads_state.on_forward_dropped,
    DeadLettered: workloads_state.on_dead_lettered,
}
