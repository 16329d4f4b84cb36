"""The retained ``workloads/state`` message: active bindings and rejections."""

from dataclasses import replace
from typing import Final

from roost.chassis.core import DeadLettered
from roost.chassis.effects import Publish, SetTimer, note
from roost.manager.core.bindings.launch_expansion import render
from roost.manager.core.bindings.message_fields import fields_read_by, output_defaults
from roost.manager.core.bindings.model import Binding, LaunchRule, TemplateObject
from roost.manager.core.bindings.string_templates import TemplateContext
from roost.manager.core.bindings.topics import device_topics
from roost.manager.core.changes import BINDINGS, ManagerChanges
from roost.manager.core.effects import ApplyBindings
from roost.manager.core.events import BindingsApplied, BindingsRead, BindingsRefused, ForwardDropped
from roost.manager.core.states import CONSUMER, SINGLETON_ID, WORKLOADS, WorkloadsRecord
from roost.protocol.task.request import Limits
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.protocol.task.workloads import (
    MAX_REFUSED_LAUNCHES,
    BindingState,
    RefusedLaunch,
    WorkloadsState,
)
from roost.wire.refusal import SET_ASIDE, RejectedError

PUBLISH_EVERY_S: Final = 1.0
TIMER: Final = "workloads"
_MAX_TEXT: Final = 2000
_MAX_REASON: Final = 500


def current_workloads_state(changes: ManagerChanges) -> WorkloadsRecord:
    """Return the record behind ``workloads/state``: the active bindings and recent rejections."""
    state = changes.get(WORKLOADS, SINGLETON_ID)
    return state if state is not None else WorkloadsRecord()


def consumers_by_topic(changes: ManagerChanges) -> dict[str, str]:
    """Return the topics whose launch messages await a decision, each with its consumer's name."""
    return {
        topic: name
        for name, announcement in changes.all(CONSUMER).items()
        for topic in announcement.confirms
        if (rule := changes.bindings.find_launch_rule(topic)) and rule.confirm_charges
    }


def record_rejection(changes: ManagerChanges, error: RejectedError, topic: str, at: float) -> None:
    """Log a rejected request and count it in the workloads state."""
    _count(changes, error.refusal.name, f"{topic}: {error}", at)
    changes.emit(note("order.refused", "warning", error.refusal.name, topic=topic, why=str(error)))


def record_rejected_launch(
    changes: ManagerChanges, error: RejectedError, topic: str, sha256: str, at: float
) -> None:
    """Record a rejected launch request under its SHA-256, so that a waiting client can find it."""
    state = current_workloads_state(changes)
    others = [entry for entry in state.refused_launches if entry.sha256 != sha256]
    refused = RefusedLaunch(topic=topic, sha256=sha256, reason=str(error)[:_MAX_REASON])
    last = (*others, refused)[-MAX_REFUSED_LAUNCHES:]
    changes.put(WORKLOADS, SINGLETON_ID, replace(state, refused_launches=last))
    record_rejection(changes, error, topic, at)


def clear_rejected_launch(changes: ManagerChanges, sha256: str, at: float) -> None:
    """Remove a launch from the list of rejected launches, now that it was accepted."""
    state = current_workloads_state(changes)
    remaining = tuple(entry for entry in state.refused_launches if entry.sha256 != sha256)
    if remaining != state.refused_launches:
        changes.put(WORKLOADS, SINGLETON_ID, replace(state, refused_launches=remaining))
        _schedule_publish(changes, at)


def on_forward_dropped(changes: ManagerChanges, event: ForwardDropped) -> None:
    """Count a message that could not be forwarded."""
    _count(changes, event.name, event.why, event.at)
    changes.emit(note("forward.dropped", "error", event.name, why=event.why))


def on_dead_lettered(changes: ManagerChanges, event: DeadLettered) -> None:
    """Count an event that the manager dead-lettered as a rejection in ``workloads/state``."""
    _count(changes, SET_ASIDE.name, str(RejectedError(SET_ASIDE, event.text)), event.at)


def _count(changes: ManagerChanges, name: str, text: str, at: float) -> None:
    state = current_workloads_state(changes)
    refusals = {**state.refusals, name: state.refusals.get(name, 0) + 1}
    changes.put(
        WORKLOADS, SINGLETON_ID, replace(state, refusals=refusals, last_refusal=text[:_MAX_TEXT])
    )
    _schedule_publish(changes, at)


def _schedule_publish(changes: ManagerChanges, at: float) -> None:
    due = current_workloads_state(changes).published_at + PUBLISH_EVERY_S
    if at >= due:
        publish(changes, at)
    else:
        # Rate-limit publishing, so that a flood of bad requests does not flood the broker.
        changes.emit(SetTimer(TIMER, due))


def publish(changes: ManagerChanges, at: float) -> None:
    """Publish the retained ``workloads/state`` message."""
    state = replace(current_workloads_state(changes), published_at=at)
    changes.put(WORKLOADS, SINGLETON_ID, state)
    message = WorkloadsState(
        bindings=state.bindings,
        folders=state.folders,
        refused=state.refused,
        reload_id=state.reload_id,
        services=state.services or None,
        refusals=dict(state.refusals),
        last_refusal=state.last_refusal,
        refused_launches=state.refused_launches,
        device_topics=device_topics(changes.bindings) if changes.generated_acl else None,
        launch_fields={
            rule.topic: tuple(fields_read_by(rule)) for rule in changes.bindings.launches
        },
        output_defaults={
            rule.topic: defaults
            for rule in changes.bindings.launches
            if (defaults := output_defaults(rule))
        }
        or None,
        confirmed_topics=tuple(consumers_by_topic(changes)) or None,
    )
    changes.emit(Publish(WORKLOADS_STATE.template, message.encode(), retain=True))


def on_bindings_loaded(changes: ManagerChanges, event: BindingsRead) -> None:
    """Activate newly read workload bindings; they are published once subscriptions are updated."""
    before, bindings = current_workloads_state(changes), event.bindings
    launches = tuple(rule.topic for rule in bindings.launches)
    sources = tuple(dict.fromkeys(rule.source for rule in bindings.forwards))
    changes.put(BINDINGS, SINGLETON_ID, bindings)
    changes.put(
        WORKLOADS,
        SINGLETON_ID,
        replace(
            before,
            bindings=tuple(map(_binding_state, bindings.files)),
            folders=event.folders,
            launches=launches,
            forwards=sources,
            refused=None,
            reload_id=event.reload_id,
        ),
    )
    changes.emit(
        ApplyBindings(
            launches_gone=tuple(t for t in before.launches if t not in launches),
            forwards_gone=tuple(s for s in before.forwards if s not in sources),
            reload_id=event.reload_id,
        ),
        note("workloads.loaded", files=[binding.file for binding in bindings.files]),
    )


def _binding_state(binding: Binding) -> BindingState:
    return BindingState(
        file=binding.file,
        sha256=binding.sha256,
        launches=tuple(rule.topic for rule in binding.launches),
        forwards=tuple(map(str, binding.forwards)),
        schedules=tuple(rule.name for rule in binding.schedules),
        services=tuple(rule.name for rule in binding.services),
        defaults=tuple(sorted({name for rule in binding.launches for name, _ in rule.defaults})),
        limits={rule.topic: fixed for rule in binding.launches if (fixed := _size_limits(rule))}
        or None,
    )


def _size_limits(rule: LaunchRule) -> Limits | None:
    """Return the memory and output limits of a rule's tasks, or None if a message can set them."""
    node, no_message = rule.task.get("limits"), TemplateContext({}, {})
    items = node.items if isinstance(node, TemplateObject) else ()
    try:
        fields = {name: render(item, no_message) for name, item in items if name != "wall_s"}
    except RejectedError:
        return None
    return Limits.model_validate(fields)


def on_bindings_rejected(changes: ManagerChanges, event: BindingsRefused) -> None:
    """Publish the reason that a reload of the workload bindings was rejected."""
    state = replace(
        current_workloads_state(changes), refused=event.why[:_MAX_TEXT], reload_id=event.reload_id
    )
    changes.put(WORKLOADS, SINGLETON_ID, state)
    changes.emit(note("workloads.refused", "error", "binding_invalid", why=event.why))
    publish(changes, event.at)


def on_bindings_applied(changes: ManagerChanges, event: BindingsApplied) -> None:
    """Publish the active workload bindings, and any error from subscribing to their topics."""
    if event.problem is not None:
        changes.put(
            WORKLOADS,
            SINGLETON_ID,
            replace(current_workloads_state(changes), refused=event.problem[:_MAX_TEXT]),
        )
        changes.emit(note("workloads.not_applied", "error", "subscription", why=event.problem))
    publish(changes, event.at)
