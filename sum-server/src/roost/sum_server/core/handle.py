"""The sum server's core: which devices are in a sum, who opens it, and when it has failed.

A sum closes when all devices have handed in, or at its deadline. Then it is final which devices are
in it: members sign that, and only with enough of these signatures they tell what opens the total.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final, TypeAlias

from roost.chassis.changes import Changes
from roost.chassis.core import (
    Connected,
    Decision,
    Disconnected,
    SetAside,
    Started,
    TimerFired,
    View,
)
from roost.chassis.effects import ClearTimer, Note, SetTimer, note
from roost.protocol.task.sums import SummingDevice
from roost.sum_server.core.effects import (
    SERVICE_EFFECTS,
    Add,
    DropFiles,
    DropTotal,
    FetchPart,
    SendTotal,
    Tidy,
)
from roost.sum_server.core.events import (
    Added,
    Agreed,
    KeysTold,
    Opened,
    PartArrived,
    PartOffered,
    SumOrdered,
    TaskTold,
    TotalDiscarded,
    TotalMissed,
)
from roost.sum_server.core.messages import (
    KEPT_S,
    again_at,
    names,
    plan_message,
    plan_of,
    questions,
    silent_members,
    state_message,
)
from roost.sum_server.core.states import KEYS, ORDER, PART, SUM, Part, Phase, Sum, part_id
from roost.sums import masks
from roost.sums.numbers import WORDS, steps
from roost.sums.plan import Plan, make
from roost.wire.ids import DERIVED_SEPARATOR

OPENED_WITHIN_S: Final = 60.0
"""So long members may take to help, from the moment when it is final who is in the sum."""
KEYS_WITHIN_S: Final = 2.0
"""So long an order waits for keys that are not known; a device without them has an older Roost."""
PLAN_KEPT_S: Final = 3_600.0
"""So long after the deadline a member finds the plan that was killed meanwhile, and has to help."""
TOTAL_KEPT_S: Final = 3_600.0
"""So long a total is sent again to who missed it."""
TOO_FEW: Final = "too_few_devices"
_ADDED_KEPT: Final = 5
_AGAIN: Final = "again"
_TOTAL: Final = "total"
_KEYS_DUE: Final = "keys"
_SHOWN: Final = 20
"""So often a sum says how many parts it has."""
_Handlers: TypeAlias = Mapping[type[Any], Callable[[Changes, Any], None]]


class SumServerCore:
    """All decisions of the sum server. Pure: time comes with the events."""

    kinds: Mapping[str, type[Any]] = {SUM: Sum, PART: Part}
    volatile = frozenset({KEYS, ORDER})
    effects: tuple[type[Any], ...] = SERVICE_EFFECTS

    def handle(self, event: Any, view: View) -> Decision:
        """Decide what one event changes."""
        changes = Changes(view)
        _HANDLERS[type(event)](changes, event)
        return changes.decision()


def _ignore(_changes: Changes, _event: Any) -> None:
    """Do nothing."""


def _keys_told(changes: Changes, event: KeysTold) -> None:
    changes.put(KEYS, event.device, event.keys)
    for waiting in changes.all(ORDER).values():
        _ordered(changes, replace(waiting, at=event.at))


def _ordered(changes: Changes, event: SumOrdered) -> None:
    """Begin a sum once the keys of its devices are known; an order may come twice.

    After a start the broker tells orders and keys in any order.
    """
    if changes.get(SUM, event.sum_id) is not None:
        return
    if all(changes.get(KEYS, each) is not None for each in event.order.devices):
        _begin(changes, event)
    elif changes.get(ORDER, event.sum_id) is None:
        changes.put(ORDER, event.sum_id, event)
        key = f"{_KEYS_DUE} {event.sum_id}"
        changes.emit(SetTimer(key, event.at + KEYS_WITHIN_S, durable=False))


def _begin(changes: Changes, event: SumOrdered) -> None:
    """Plan a sum with the devices whose keys are known."""
    changes.put(ORDER, event.sum_id, None)
    order, at = event.order, event.at
    known = {each: keys for each in order.devices if (keys := changes.get(KEYS, each)) is not None}
    begun = Sum(event.sum_id, "", order.topic, order.keep_s, at + order.within_s, order.enough)
    begun = replace(begun, extension_factor=order.extension_factor)
    if len(known) < order.at_least:
        without = names([each for each in order.devices if each not in known])
        why = f"{len(known)} devices have keys for it, {order.at_least} are needed"
        cure = f"update Roost on {without}" if without else "run it on more devices"
        _end(changes, begun, at, (TOO_FEW, f"{why}: {cure}"))
        return
    devices = [
        SummingDevice(id=each, **keys.model_dump(exclude={"v"})) for each, keys in known.items()
    ]
    plan = make(event.sum_id, devices, order.at_least, order.limit)
    begun = replace(begun, plan=plan.encode().decode())
    changes.put(SUM, begun.id, begun)
    changes.emit(
        plan_message(begun, order.within_s + PLAN_KEPT_S),
        state_message(begun),
        SetTimer(_until(begun), begun.until),
        note("sum.begun", sum=begun.id, devices=len(devices)),
    )


def _part_offered(changes: Changes, event: PartOffered) -> None:
    if _collecting(changes, event.sum_id, event.device) is not None:
        changes.emit(FetchPart(event.sum_id, event.device, event.manifest))


def _part_arrived(changes: Changes, event: PartArrived) -> None:
    """Take a part in; the first one of a device counts, and none that comes late."""
    found = _collecting(changes, event.sum_id, event.device)
    if found is None:
        changes.emit(DropFiles((event.file,)), _left_out(event, "late"))
        return
    told, place = found
    plan, head = plan_of(told), event.head
    if head.plan != plan.digest.hex() or len(head.boxes) != len(plan.says.members):
        changes.emit(DropFiles((event.file,)), _left_out(event, "other_plan"))
        return
    part = Part(told.id, place, event.file, event.offset, head.count, head.boxes, head.checks)
    changes.put(PART, part_id(told.id, place), part)
    told = replace(told, here=told.here | {place}, gone=told.gone - {place})
    changes.put(SUM, told.id, told)
    if _close_if_whole(changes, told, event.at):
        return
    if len(told.here) % max(1, len(plan.places) // _SHOWN) == 0:
        changes.emit(state_message(told))


def _left_out(event: PartArrived, reason: str) -> Note:
    return note("part.ignored", "info", reason, sum=event.sum_id, device=event.device)


def _collecting(changes: Changes, sum_id: str, device: str) -> tuple[Sum, int] | None:
    """Return a sum that still lacks a device's part, and the device's number."""
    told: Sum | None = changes.get(SUM, sum_id)
    if told is None or told.phase is not Phase.COLLECTING:
        return None
    place = plan_of(told).places.get(device)
    return None if place is None or place in told.here else (told, place)


def _task_told(changes: Changes, event: TaskTold) -> None:
    """Wait no longer for a device whose task has failed; ask for a part that should be here."""
    whole: Sum | None = changes.get(SUM, event.task_id)
    if whole is not None:
        if event.cancelled and whole.phase not in (Phase.ADDING, Phase.ENDED):
            _end(changes, whole, event.at, ("cancelled", event.why or "its task was cancelled"))
        return
    sum_id, _, device = event.task_id.rpartition(DERIVED_SEPARATOR)
    found = _collecting(changes, sum_id, device)
    if found is None:
        return
    told, place = found
    if not event.succeeded:
        why = event.why and f"{device}: {event.why}"
        told = replace(told, gone=told.gone | {place}, why=told.why or why)
    elif place not in told.owed:
        told = replace(told, owed=told.owed | {place})
        changes.emit(SetTimer(_again(told), again_at(told, event.at)))
    changes.put(SUM, told.id, told)
    _close_if_whole(changes, told, event.at)


def _close_if_whole(changes: Changes, told: Sum, at: float) -> bool:
    missing = set(plan_of(told).places.values()) - told.gone - told.here
    is_whole = not missing or len(told.here) == told.enough
    if is_whole:
        _close(changes, told, at)
    return is_whole


def _parts(changes: Changes, told: Sum) -> dict[int, Part]:
    return {place: changes.get(PART, part_id(told.id, place)) for place in sorted(told.here)}


def _close(changes: Changes, told: Sum, at: float) -> None:
    """Fix which devices are in the sum, and ask members to sign that."""
    plan, parts = plan_of(told), _parts(changes, told)
    counts = Counter(part.count for part in parts.values())
    addable = {count: _addable(told, parts, count) for count in counts}
    usual = max(counts, key=lambda count: (len(addable[count]), count), default=0)
    present = fitting = addable.get(usual, [])
    while alone := [
        each
        for each in present
        if len(set(present).intersection(plan.neighbours(each))) < plan.says.least_pairs
    ]:
        present = [each for each in present if each not in alone]
    if plan.count(present) < plan.says.at_least:
        absent = [each.id for n, each in enumerate(plan.says.devices) if n not in present]
        why = f"{len(present)} of {len(plan.says.devices)} devices handed in"
        if len(counts) > 1:
            why += " equally many numbers"
        if plan.count(present) < len(present):
            why += f"; {plan.count(present)} of them have cards"
        text = f"{why}, {plan.says.at_least} are needed; not in it: {names(absent)}"
        if len(counts) > 1:
            odd_first = sorted(parts.values(), key=lambda part: part.count == usual)
            each = [f"{_printed(plan, part)} from {_name(plan, part)}" for part in odd_first]
            text += f"; numbers: {names(each)}"
        text += f"; {told.why}" if told.why else ""
        _end(changes, told, at, (TOO_FEW, text))
        return
    apart = None
    shortest = tuple(each for each in present if parts[each].count == usual)
    if odd := [_name(plan, part) for place, part in parts.items() if place not in fitting]:
        others = _printed(plan, parts[present[0]])
        apart = f"{names(odd)} handed in more or fewer numbers than the others, who gave {others}"
    closed = replace(
        told,
        phase=Phase.AGREEING,
        present=tuple(present),
        until=at + OPENED_WITHIN_S,
        asked=0,
        apart=apart,
        unextended=shortest if len(shortest) < len(present) else (),
    )
    changes.emit(SetTimer(_until(closed), closed.until))
    changes.emit(state_message(closed))
    _ask(changes, closed, at)


def _addable(told: Sum, parts: Mapping[int, Part], count: int) -> list[int]:
    """Return the devices whose parts have this many numbers, or extend such a part."""
    factor = told.extension_factor
    return [
        place
        for place, part in parts.items()
        if part.count == count or (factor is not None and part.count >= factor * count)
    ]


def _name(plan: Plan, part: Part) -> str:
    return plan.says.devices[part.device].id


def _printed(plan: Plan, part: Part) -> int:
    """Return how many numbers a device handed in, as people count them."""
    return part.count if plan.says.limit is not None else part.count // WORDS


def _ask(changes: Changes, told: Sum, at: float) -> None:
    """Ask who has not answered, now and again."""
    changes.emit(*questions(told, _parts(changes, told)))
    changes.emit(SetTimer(_again(told), again_at(told, at)))
    changes.put(SUM, told.id, replace(told, asked=told.asked + 1))


def _member(changes: Changes, sum_id: str, device: str, phase: Phase) -> tuple[Sum, int] | None:
    """Return a sum in a phase, and the number from 1 of a device that helps to open it."""
    told: Sum | None = changes.get(SUM, sum_id)
    if told is None or told.phase is not phase:
        return None
    plan = plan_of(told)
    place = plan.places.get(device)
    return (told, plan.says.members.index(place) + 1) if place in plan.says.members else None


def _agreed(changes: Changes, event: Agreed) -> None:
    found = _member(changes, event.sum_id, event.device, Phase.AGREEING)
    if found is None:
        return
    told, number = found
    plan, signature = plan_of(told), event.answer.signature
    signed = {} if signature is None else {number: bytes.fromhex(signature)}
    if signature is None or not masks.agreed(plan, told.present, signed):
        changes.emit(_refused(event, event.answer.refused))
        return
    told = replace(told, signatures={**told.signatures, str(number): signature})
    if len(told.signatures) < plan.says.need:
        changes.put(SUM, told.id, told)
        return
    _ask(changes, replace(told, phase=Phase.OPENING, asked=0), event.at)


def _opened(changes: Changes, event: Opened) -> None:
    found = _member(changes, event.sum_id, event.device, Phase.OPENING)
    if found is None:
        return
    told, number = found
    if event.answer.shares is None:
        changes.emit(_refused(event, event.answer.refused))
        return
    told = replace(told, answers={**told.answers, str(number): event.answer.shares})
    changes.put(SUM, told.id, told)
    if len(told.answers) >= plan_of(told).says.need:
        _add(changes, told)


def _refused(event: Agreed | Opened, why: str | None) -> Note:
    said = why or "its signature is wrong"
    return note("member.refused", "warning", sum=event.sum_id, device=event.device, why=said)


def _add(changes: Changes, told: Sum) -> None:
    """Have the total made, if the shares fit; else further members may help."""
    try:
        adding = add_again(told, _parts(changes, told))
    except masks.NotOpened as why:
        changes.emit(note("sum.closed", "warning", sum=told.id, why=str(why)))
        return
    changes.put(SUM, told.id, replace(told, phase=Phase.ADDING))
    changes.emit(ClearTimer(_again(told)), ClearTimer(_until(told)), adding)


def add_again(told: Sum, parts: Mapping[int, Part]) -> Add:
    """Return what makes the total of a sum: the same whenever it is asked for.

    Raises:
        roost.sums.masks.NotOpened: too few members answered, or their shares do not fit.
    """
    plan, chosen = plan_of(told), [parts[each] for each in told.present]
    checks = {each.device: bytes.fromhex(each.checks) for each in chosen}
    answers = {int(n): bytes.fromhex(each) for n, each in told.answers.items()}
    left = masks.uncover(plan, told.present, checks, answers)
    files = [f"u32:{part.offset}:{part.file}" for part in chosen]
    limit = plan.says.limit
    scale = None if limit is None else steps(limit, len(plan.says.devices))
    todo = (*files, *(mask.step for mask in left))
    return Add(told.id, told.topic, told.keep_s, min(part.count for part in chosen), todo, scale)


def _added(changes: Changes, event: Added) -> None:
    told: Sum | None = changes.get(SUM, event.sum_id)
    if told is not None and told.phase is Phase.ADDING:
        problem = None if event.problem is None else ("not_added", event.problem)
        _end(changes, told, event.at, problem)


def _end(changes: Changes, told: Sum, at: float, problem: tuple[str, str] | None) -> None:
    """Say how a sum has ended; of the last ones all is kept, so that they can be added again."""
    ended = replace(told, phase=Phase.ENDED, until=at + KEPT_S, kept=problem is None)
    changes.put(SUM, told.id, ended)
    changes.emit(
        state_message(ended, problem), ClearTimer(_again(told)), SetTimer(_until(told), ended.until)
    )
    if problem is None:
        changes.emit(
            note("sum.added", sum=told.id, devices=len(told.present)),
            SetTimer(_total(told), at + TOTAL_KEPT_S),
        )
        added = [each for each in changes.all(SUM).values() if each.phase is Phase.ENDED]
        whole = sorted((each for each in added if each.plan), key=lambda each: each.until)
        for each in whole[:-_ADDED_KEPT]:
            _forget_parts(changes, each)
    else:
        changes.emit(note("sum.failed", "warning", problem[0], sum=told.id, why=problem[1]))
        _forget_parts(changes, ended)


def _forget_parts(changes: Changes, ended: Sum) -> None:
    """Forget all of a sum but that there was one."""
    if files := tuple(part.file for part in _parts(changes, ended).values()):
        changes.emit(DropFiles(files))
    for place in ended.here:
        changes.put(PART, part_id(ended.id, place), None)
    bare = Sum(ended.id, "", ended.topic, ended.keep_s, ended.until, phase=Phase.ENDED)
    changes.put(SUM, ended.id, replace(bare, kept=ended.kept))


def _total_missed(changes: Changes, event: TotalMissed) -> None:
    told: Sum | None = changes.get(SUM, event.sum_id)
    if told is not None and told.kept:
        changes.emit(SendTotal(told.id, told.topic, told.keep_s))


def _total_discarded(changes: Changes, event: TotalDiscarded) -> None:
    told: Sum | None = changes.get(SUM, event.sum_id)
    if told is not None and told.kept:
        changes.put(SUM, told.id, replace(told, kept=False))
        changes.emit(ClearTimer(_total(told)), DropTotal(told.id))


def _started(changes: Changes, event: Started) -> None:
    """Remove what a killed process left; what it was to ask again, timers do."""
    parts: Mapping[str, Part] = changes.all(PART)
    sums: Mapping[str, Sum] = changes.all(SUM)
    kept = tuple(told.id for told in sums.values() if told.kept or told.phase is Phase.ADDING)
    changes.emit(Tidy(event.at, tuple(part.file for part in parts.values()), kept))


def _on_timer(changes: Changes, event: TimerFired) -> None:
    kind, _, sum_id = event.key.partition(" ")
    if kind == _KEYS_DUE:
        waiting: SumOrdered | None = changes.get(ORDER, sum_id)
        if waiting is not None:
            _begin(changes, replace(waiting, at=event.at))
        return
    told: Sum | None = changes.get(SUM, sum_id)
    if told is None:
        return
    if kind == _TOTAL:
        _total_discarded(changes, TotalDiscarded(event.at, sum_id))
    elif kind == _AGAIN:
        _ask(changes, told, event.at)
    elif told.phase is Phase.ENDED:
        _forget_parts(changes, told)
        changes.put(SUM, told.id, None)
    elif told.phase is Phase.COLLECTING:
        _close(changes, told, event.at)
    else:
        silent = names(silent_members(told))
        plan = plan_of(told).says
        text = (
            f"{silent} did not help to open it in {OPENED_WITHIN_S:g} s, and {plan.need} of "
            f"{len(plan.members)} devices must"
        )
        _end(changes, told, event.at, ("too_few_members", text))


def _until(told: Sum) -> str:
    return f"until {told.id}"


def _total(told: Sum) -> str:
    return f"{_TOTAL} {told.id}"


def _again(told: Sum) -> str:
    return f"{_AGAIN} {told.id}"


_HANDLERS: Final[_Handlers] = {
    Started: _started,
    Connected: _ignore,
    Disconnected: _ignore,
    SetAside: _ignore,
    TimerFired: _on_timer,
    KeysTold: _keys_told,
    SumOrdered: _ordered,
    PartOffered: _part_offered,
    PartArrived: _part_arrived,
    TaskTold: _task_told,
    Agreed: _agreed,
    Opened: _opened,
    Added: _added,
    TotalMissed: _total_missed,
    TotalDiscarded: _total_discarded,
}
