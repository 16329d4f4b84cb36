"""Bugs to plant: each a small patch of real code, of the kind that the design rules out.

A simulation that finds none of these would prove nothing. Each has a seed that is likely to find
it, so that the search is short; it goes on through all seeds if the code has moved on since.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any, Final
from unittest.mock import patch

from roost.agent.events import Trigger
from roost.agent.lifecycle import TransitionResult
from roost.agent.task import Phase
from roost.chassis.runner import Runner
from roost.chassis.storage.store import Store
from roost.coordinator.core.model import versioning
from roost.coordinator.core.round import update_validation
from roost.coordinator.core.round.context import RoundContext
from roost.manager.core.dispatch import dependencies, dispatcher
from roost.manager.core.handlers import requests, rolling_updates, schedules
from roost.manager.core.task import group, transitions
from roost.model_server.adapters.effect_handlers import EffectHandlers
from roost.model_server.core.events import VersionReleased
from roost.proplet.core.lifecycle import LIFE
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.refusals import DUPLICATE
from roost.protocol.round.topics import MODEL
from roost.protocol.task.state import Tally, TaskStatus
from roost.sum_server.core import handle as sum_server
from roost.sums.masks import Mask

from .session import SimSession

Change = tuple[Any, str, Any]


@dataclass(frozen=True, slots=True)
class Bug:
    """A mistake somebody could make.

    Attributes:
        about: A description of the bug.
        changes: Owner, name and new value of each attribute that it changes.
        first: A seed that found it once.
    """

    about: str
    changes: Callable[[], list[Change]]
    first: int


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    """Apply a bug for the duration of a block."""
    with ExitStack() as stack:
        for owner, name, value in bug.changes():
            if isinstance(owner, dict):
                stack.enter_context(patch.dict(owner, {name: value}))
            else:
                stack.enter_context(patch.object(owner, name, value))
        yield


def _acknowledge_first() -> list[Change]:
    process = Runner.process

    def hasty(self: Runner, items: Any, **how: Any) -> None:
        for item in items:
            token = getattr(item, "token", None)
            if token is not None:
                self._session.ack(token)
        process(self, items, **how)

    return [(Runner, "process", hasty)]


def _lose_timers() -> list[Change]:
    return [(Store, "timers", lambda _self: {})]


def _do_not_subscribe_again() -> list[Change]:
    wanted = SimSession._wanted
    return [(SimSession, "_wanted", lambda self: wanted(self) if self.generation == 1 else [])]


def _believe_anyone() -> list[Change]:
    return [
        (transitions, "is_current_attempt", lambda task, *_: task.status is not TaskStatus.QUEUED)
    ]


def _index_first() -> list[Change]:
    release, index = EffectHandlers.release, EffectHandlers.publish_index
    waiting: list[Any] = []

    def say_released(self: EffectHandlers, effect: Any) -> Any:
        waiting.append(effect)
        version = effect.version
        self._files.release(version)
        return [VersionReleased(self._clock(), version.name, version.version)]

    def publish_all(self: EffectHandlers, effect: Any) -> Any:
        index(self, effect)
        while waiting:
            release(self, waiting.pop())
        return ()

    return [
        (EffectHandlers, "release", say_released),
        (EffectHandlers, "publish_index", publish_all),
    ]


def _complete_first() -> list[Change]:
    listed = versioning.find_in_index

    def too_soon(publication: Any, index: Any) -> Any:
        if publication.version is None:
            return listed(publication, index)
        topic = MODEL.format(name=publication.name, version=publication.version)
        return ModelVersion(
            version=publication.version,
            topic=topic,
            digest=publication.digest,
            sha256=publication.digest,
            size=1,
            form="json",
            publish_id=publication.publish_id,
        )

    return [(versioning, "find_in_index", too_soon)]


def _do_not_publish_again() -> list[Change]:
    return [(Runner, "republish", lambda _self: None)]


def _forget_the_outbox() -> list[Change]:
    outbox = Store.outbox

    def only_later(self: Store) -> Any:
        self._db.execute("DELETE FROM outbox")
        return outbox(self)

    return [(Store, "outbox", only_later)]


def _count_twice() -> list[Change]:
    standing, change_participant = (
        update_validation._sender_problem,
        RoundContext.update_participant,
    )

    def lenient(context: RoundContext, sender: str) -> Any:
        problem = standing(context, sender)
        return None if problem is not None and problem[0] is DUPLICATE else problem

    def count(self: RoundContext, participant: str, **fields: Any) -> None:
        before = self.round.tally.updates
        change_participant(self, participant, **fields)
        if fields.get("accepted") is not None and self.round.tally.updates == before:
            self.update_group("tally", updates=before + 1)

    return [
        (update_validation, "_sender_problem", lenient),
        (RoundContext, "update_participant", count),
    ]


def _table_without(*rows: tuple[Phase, Trigger]) -> list[Change]:
    """Let a proplet ignore what happens."""

    def nothing(held: Any, _event: Any, _me: Any) -> TransitionResult:
        return TransitionResult(held)

    return [(LIFE.table, key, nothing) for key in rows]  # type: ignore[misc]


def _report_once() -> list[Change]:
    return _table_without((Phase.ENDED, Trigger.RETRY))


def _no_tombstone() -> list[Change]:
    return _table_without((Phase.STOPPED, Trigger.STOP))


def _ignore_resend() -> list[Change]:
    return _table_without((Phase.ENDED, Trigger.RESEND), (Phase.RECORDED, Trigger.RESEND))


def _ask_once() -> list[Change]:
    return [(sum_server, "next_retry_at", lambda _sum, at: at + 86_400)]


def _no_masks() -> list[Change]:
    return [(Mask, "instruction", "@0")]


def _leave_put_off() -> list[Change]:
    return _table_without((Phase.QUEUED, Trigger.RETRY))


def _launch_again() -> list[Change]:
    return [
        (requests, "_launched_before", _launch_anyway),
        (requests, "_check_id_unused", lambda *_: None),
    ]


def _tell_no_follower() -> list[Change]:
    return [(dependencies, "on_task_ended", lambda *_: None)]


def _stand_still() -> list[Change]:
    plan = schedules.plan_next_run

    def once(schedule: Any, now: Any) -> Any:
        return plan(schedule, now) if schedule.planned is None else schedule

    return [(schedules, "plan_next_run", once)]


def _leave_the_new_version() -> list[Change]:
    switch = rolling_updates.switch_version

    def only_on(changes: Any, task: Any, request: Any, *more: Any) -> bool:
        return request.update is not None and switch(changes, task, request, *more)

    return [(rolling_updates, "switch_version", only_on)]


def _launch_anyway(changes: Any, order: Any, key: str, *, same: bool) -> None:
    del same
    for task in list(changes.open_tasks()):
        if task.launch is not None and task.launch.key == key:
            dispatcher.add_task(changes, task.request, task.launch, order.at)


def _end_early() -> list[Change]:
    count = group.count_member_result

    def first_alone(tally: Tally, event: group.MemberEnded) -> Tally:
        return count(tally.model_copy(update={"proplets": 1}), event)

    return [(group, "count_member_result", first_alone)]


BUGS: Final[Mapping[str, Bug]] = {
    name: Bug(about, changes, first)
    for name, about, changes, first in (
        ("acknowledge", "a message is acknowledged before its commit", _acknowledge_first, 3),
        ("timers", "timers do not outlive the process", _lose_timers, 1),
        ("subscribe", "nothing is subscribed again after a reconnect", _do_not_subscribe_again, 3),
        ("stale", "a report of another attempt or proplet counts", _believe_anyone, 2),
        ("index", "the index is written before the model", _index_first, 1),
        ("complete", "a round is complete before the index lists it", _complete_first, 2),
        ("retained", "retained topics are not published again", _do_not_publish_again, 5),
        ("outbox", "what an earlier process left is not done", _forget_the_outbox, 1),
        ("duplicate", "a second update of a participant counts", _count_twice, 4),
        ("report", "the final report is sent once", _report_once, 15),
        ("tombstone", "a stop before its start is forgotten", _no_tombstone, 16),
        ("resend", "outputs are not sent again", _ignore_resend, 26),
        ("put off", "a task whose image was slow never gets another turn", _leave_put_off, 26),
        ("launch", "the same launch launches again", _launch_again, 25),
        ("group", "a task for several proplets ends before the last of them", _end_early, 0),
        ("after", "who waits for a task is not told of its end", _tell_no_follower, 11),
        ("update", "a version that failed stays where it is", _leave_the_new_version, 5),
        ("schedule", "a run does not move its schedule on", _stand_still, 4),
        ("ask", "the sum server asks a device once", _ask_once, 137),
        ("masks", "numbers leave a device without masks", _no_masks, 2),
    )
}
"""Every bug by its name."""
