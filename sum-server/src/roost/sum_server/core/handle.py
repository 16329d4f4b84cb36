"""The sum server's core: it decides which devices a sum includes, and when it unmasks or fails.

A sum closes when all devices have submitted their parts, or at its deadline. The device list is
then final. Committee members sign it, and reveal their shares only after enough have signed.
A transient sum that requires all its devices has one possible list, which needs no signatures.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, Final, TypeAlias

from roost.chassis.core import (
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Started,
    StateView,
    TimerFired,
)
from roost.chassis.effects import ClearTimer, Level, Note, Publish, SetTimer, note
from roost.chassis.pending_changes import TypedChanges
from roost.protocol.task.secure_sum.sum_graph import find_early_close_error
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.topics import SUM_PLAN, SUM_STATE
from roost.sum_server.core.effects import (
    SERVICE_EFFECTS,
    Add,
    CancelFetches,
    DropFiles,
    DropTotal,
    FetchPart,
    SendTotal,
    Tidy,
)
from roost.sum_server.core.events import (
    KeysPublished,
    MaskedInputOffered,
    MaskedInputSaved,
    SharesReceived,
    SignatureReceived,
    SumRequestCleared,
    SumRequested,
    TaskFinished,
    TotalComputed,
    TotalDiscarded,
    TotalResendRequested,
)
from roost.sum_server.core.outgoing_messages import (
    STATE_RETENTION_S,
    format_device_names,
    get_sum_plan,
    next_retry_at,
    pending_requests,
    plan_message,
    state_message,
    unresponsive_committee_members,
)
from roost.sum_server.core.planning import describe_exclusion, describe_outdated_devices, plan_sum
from roost.sum_server.core.states import (
    KEYS,
    ORDER,
    PART,
    SEGMENT,
    SUM,
    Part,
    Phase,
    Segment,
    Sum,
    masked_input_id,
    page_key,
)
from roost.sum_server.core.sum_storage import load_sum, store_sum
from roost.sums import masks
from roost.sums.fixed_point import WORDS_PER_VALUE, fixed_point_scale
from roost.sums.partners import find_uncancelled_mask
from roost.sums.plan import PublishedSumPlan
from roost.wire.ids import DERIVED_SEPARATOR

UNMASK_TIMEOUT_S: Final = 60.0
"""How long committee members have to respond once the device list is final.

On request, or with a phone on the committee, it counts from the sum's deadline. Requesters wait
that long anyway, because a sum may close at its deadline.
"""
REQUIRED_KEYS_TIMEOUT_S: Final = 35.0
"""The wait for keys that a sum cannot do without. It covers a device's reconnection backoff."""
KEYS_TIMEOUT_S: Final = 2.0
"""How long a request waits for unknown device keys. A device without keys cannot take part."""
PLAN_RETENTION_S: Final = 3_600.0
"""How long the plan is retained after the deadline, for members that restart in the meantime."""
TOTAL_RETENTION_S: Final = 3_600.0
"""How long a total is kept for resending to consumers that missed it."""
TOO_FEW: Final = "too_few_devices"
PARTNER_MISSING: Final = "partner_missing"
_MAX_VERIFIABLE_SUMS: Final = 5
_MAX_VERIFIABLE_BYTES: Final = 2 * 10**9
"""The disk space for the parts of finished sums. Those of the latest sum are kept regardless."""
_WORD_BYTES: Final = 4
_AGAIN: Final = "again"
_TOTAL: Final = "total"
_KEYS_DUE: Final = "keys"
_PROGRESS_UPDATES: Final = 20
"""The approximate number of progress updates that a sum publishes while collecting parts."""
_Handlers: TypeAlias = Mapping[type[Any], Callable[[TypedChanges, Any], None]]


class SumServerCore:
    """The sum server's decision logic. It is pure: the time comes from the events."""

    kinds: Mapping[str, type[Any]] = {SUM: Sum, PART: Part, SEGMENT: Segment}
    volatile = frozenset[str]({KEYS, ORDER})
    effects: tuple[type[Any], ...] = SERVICE_EFFECTS

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects that result from one event."""
        changes = TypedChanges(view)
        _HANDLERS[type(event)](changes, event)
        return changes.decision()


def _ignore(_changes: TypedChanges, _event: Any) -> None:
    """Do nothing."""


def _on_keys(changes: TypedChanges, event: KeysPublished) -> None:
    changes.put(KEYS, event.device, event.keys)
    for waiting in changes.all(ORDER).values():
        _on_request(changes, replace(waiting, at=event.at))


def _on_request(changes: TypedChanges, event: SumRequested) -> None:
    """Start a sum once its devices' keys are known, ignoring duplicate requests.

    After a restart, the broker may deliver requests and keys in any order.
    """
    if changes.get(SUM, event.sum_id) is not None:
        return
    if all(changes.get(KEYS, device) is not None for device in event.order.devices):
        _begin(changes, event)
    elif changes.get(ORDER, event.sum_id) is None:
        changes.put(ORDER, event.sum_id, event)
        key = f"{_KEYS_DUE} {event.sum_id}"
        changes.emit(SetTimer(key, event.at + KEYS_TIMEOUT_S, durable=False))


def _on_keys_due(changes: TypedChanges, waiting: SumRequested, at: float) -> None:
    """Start a sum without the missing keys, unless it needs them and they may still arrive."""
    request = waiting.order
    known = sum(changes.get(KEYS, device) is not None for device in request.devices)
    until = waiting.at + min(REQUIRED_KEYS_TIMEOUT_S, request.within_s / 2)
    if known < request.at_least and at < until:
        changes.emit(SetTimer(f"{_KEYS_DUE} {waiting.sum_id}", at + KEYS_TIMEOUT_S, durable=False))
    else:
        _begin(changes, replace(waiting, at=at))


def _begin(changes: TypedChanges, event: SumRequested) -> None:
    """Start a secure sum with the devices whose public keys are known, or fail if too few are."""
    changes.put(ORDER, event.sum_id, None)
    request, at = event.order, event.at
    known = {
        device: keys
        for device in request.devices
        if (keys := changes.get(KEYS, device)) is not None
    }
    state = Sum(
        event.sum_id, "", request.topic, request.keep_s, at + request.within_s, request.enough
    )
    state = replace(
        state,
        extension_factor=request.extension_factor,
        on_demand=bool(request.on_demand),
        thresholds=request.thresholds,
        awaits_committee=bool(request.await_committee),
        is_transient=bool(request.transient),
    )
    if len(known) < request.at_least:
        keyless = format_device_names([device for device in request.devices if device not in known])
        reason = f"{len(known)} devices have secure sum keys, {request.at_least} are required"
        hint = f"update Roost on {keyless}" if keyless else "run it on more devices"
        _end(changes, state, at, (TOO_FEW, f"{reason}: {hint}"))
        return
    if (error := find_early_close_error(len(known), request.enough)) is not None:
        _end(changes, state, at, (TOO_FEW, error))
        return
    plan = plan_sum(event.sum_id, request, known)
    state = replace(state, plan=plan.encode().decode(), outdated=describe_outdated_devices(known))
    # Other sums keep their signatures, which a later verification checks.
    if state.is_transient and get_sum_plan(state).requires_all_devices:
        state = replace(state, skips_agreement=all(own.skips_agreement for own in known.values()))
    store_sum(changes, state)
    if request.continues and (first := load_sum(changes.get, request.continues)) is not None:
        store_sum(changes, replace(first, latest_follow_up=state.id))
    changes.emit(
        plan_message(state, request.within_s + PLAN_RETENTION_S),
        state_message(state),
        SetTimer(_deadline_timer(state), state.until),
        note("sum.begun", _log_level(state), sum=state.id, devices=len(known), plan_version=plan.v),
    )


def _log_level(state: Sum) -> Level:
    return "debug" if state.is_transient else "info"


def _part_offered(changes: TypedChanges, event: MaskedInputOffered) -> None:
    if _collecting(changes, event.sum_id, event.device) is not None:
        changes.emit(FetchPart(event.sum_id, event.device, event.manifest))


def _part_arrived(changes: TypedChanges, event: MaskedInputSaved) -> None:
    """Accept a device's first masked input for a sum; drop duplicate, late or mismatched ones."""
    pending = _collecting(changes, event.sum_id, event.device)
    if pending is None:
        changes.emit(DropFiles((event.file,)), _left_out(event, "late"))
        return
    state, index = pending
    plan, head = get_sum_plan(state), event.head
    if head.plan != plan.digest.hex() or len(head.boxes) != len(plan.content.members):
        changes.emit(DropFiles((event.file,)), _left_out(event, "other_plan"))
        return
    part = Part(state.id, index, event.file, event.offset, head.count, head.boxes, head.checks)
    part = replace(part, partners=head.partners or {})
    changes.put(PART, masked_input_id(state.id, index), part)
    state = replace(state, here=state.here | {index}, gone=state.gone - {index})
    store_sum(changes, state)
    if _close_if_complete(changes, state, event.at) or state.is_transient:
        return
    if len(state.here) % max(1, len(plan.indexes) // _PROGRESS_UPDATES) == 0:
        changes.emit(state_message(state))


def _left_out(event: MaskedInputSaved, reason: str) -> Note:
    return note("part.ignored", "info", reason, sum=event.sum_id, device=event.device)


def _collecting(changes: TypedChanges, sum_id: str, device: str) -> tuple[Sum, int] | None:
    """Return a secure sum and a device's index in it if its masked input is due, else None."""
    state = load_sum(changes.get, sum_id)
    if state is None or state.phase is not Phase.COLLECTING:
        return None
    index = get_sum_plan(state).indexes.get(device)
    return None if index is None or index in state.here else (state, index)


def _on_task_finished(changes: TypedChanges, event: TaskFinished) -> None:
    """Handle a finished task: cancel its secure sum, or give up on or request its masked input."""
    parent = load_sum(changes.get, event.task_id)
    if parent is not None:
        if event.cancelled and parent.phase not in (Phase.ADDING, Phase.ENDED):
            _cancel_fetches(changes, parent)
            _end(changes, parent, event.at, ("cancelled", event.why or "its task was cancelled"))
        return
    sum_id, _, device = event.task_id.rpartition(DERIVED_SEPARATOR)
    _apply_task_outcome(changes, sum_id, device, event)
    if (first := changes.get(SUM, sum_id)) is not None and first.latest_follow_up is not None:
        # Even a task that succeeded cannot resend the input of a follow-up run.
        ended = replace(event, succeeded=False, why=event.why or "its task has ended")
        _apply_task_outcome(changes, first.latest_follow_up, device, ended)


def _apply_task_outcome(
    changes: TypedChanges, sum_id: str, device: str, event: TaskFinished
) -> None:
    """Update a sum that lacks the masked input of a device whose task has finished."""
    pending = _collecting(changes, sum_id, device)
    if pending is None:
        return
    state, index = pending
    if event.cancelled and event.why == ABANDON_SUM:
        _cancel_fetches(changes, state)
        _end(changes, state, event.at, ("cancelled", "its tasks were cancelled"))
        return
    if not event.succeeded:
        reason = event.why and f"{device}: {event.why}"
        state = replace(state, gone=state.gone | {index}, why=state.why or reason)
    elif index not in state.owed:
        state = replace(state, owed=state.owed | {index})
        changes.emit(SetTimer(_retry_timer(state), next_retry_at(state, event.at)))
    store_sum(changes, state)
    _close_if_complete(changes, state, event.at)


def _close_if_complete(changes: TypedChanges, state: Sum, at: float) -> bool:
    missing = set(get_sum_plan(state).indexes.values()) - state.gone - state.here
    has_enough = (
        state.enough is not None
        and len(state.here) >= state.enough
        and len(get_sum_plan(state).includable(state.here)) >= state.enough
    )
    is_complete = not missing or (has_enough and not missing & _named_partners(changes, state))
    if is_complete:
        _close(changes, state, at)
    return is_complete


def _named_partners(changes: TypedChanges, state: Sum) -> set[int | None]:
    """Return the indexes of the devices without which the inputs so far cannot be unmasked."""
    indexes = get_sum_plan(state).indexes
    return {indexes.get(name) for part in _parts(changes, state).values() for name in part.partners}


def _cancel_fetches(changes: TypedChanges, state: Sum) -> None:
    """Stop requesting the masked inputs that a sum no longer waits for."""
    if state.on_demand:
        changes.emit(CancelFetches(state.id))


def _parts(changes: TypedChanges, state: Sum) -> dict[int, Part]:
    return {
        index: changes.require(PART, masked_input_id(state.id, index))
        for index in sorted(state.here)
    }


def _close(changes: TypedChanges, state: Sum, at: float) -> None:
    """Fix which devices a secure sum includes and ask the committee to sign the list.

    The sum fails if the list is too short or lacks a named partner.
    """
    _cancel_fetches(changes, state)
    plan, parts = get_sum_plan(state), _parts(changes, state)
    counts = Counter(part.count for part in parts.values())
    addable = {count: _addable(state, parts, count) for count in counts}
    usual = max(counts, key=lambda count: (len(addable[count]), count), default=0)
    fitting = addable.get(usual, [])
    # If too few devices submitted, report that rather than its effect on the mask graph.
    has_minimum = plan.count_toward_minimum(fitting) >= plan.content.at_least
    present = plan.includable(fitting) if has_minimum else fitting
    excluded = set(fitting).difference(present)
    exclusion = describe_exclusion(state, excluded) if excluded else None
    cause = "".join(f"; {text}" for text in (exclusion, state.why) if text)
    if excluded and plan.count_toward_minimum(present) < plan.content.at_least:
        _end(changes, state, at, (TOO_FEW, cause.removeprefix("; ")))
        return
    checks = {_name(plan, parts[index]): parts[index].partners for index in present}
    if (error := find_uncancelled_mask(checks)) is not None:
        _end(changes, state, at, (PARTNER_MISSING, f"cannot unmask the sum: {error}{cause}"))
        return
    if plan.count_toward_minimum(present) < plan.content.at_least:
        absent = [device.id for n, device in enumerate(plan.content.devices) if n not in parts]
        reason = f"{len(present)} of {len(plan.content.devices)} devices submitted inputs"
        if len(counts) > 1:
            reason += " of equal length"
        if plan.count_toward_minimum(present) < len(present):
            reason += f"; {plan.count_toward_minimum(present)} of them have key certificates"
        text = f"{reason}, {plan.content.at_least} are required"
        if absent:
            text += f"; missing: {format_device_names(absent)}"
        if len(counts) > 1:
            odd_first = sorted(parts.values(), key=lambda part: part.count == usual)
            sizes = [f"{_value_count(plan, part)} from {_name(plan, part)}" for part in odd_first]
            text += f"; lengths: {format_device_names(sizes)}"
        _end(changes, state, at, (TOO_FEW, text + cause))
        return
    apart = None
    shortest = tuple(index for index in present if parts[index].count == usual)
    if odd := [_name(plan, part) for index, part in parts.items() if index not in fitting]:
        others = _value_count(plan, parts[present[0]])
        apart = (
            f"{format_device_names(odd)} sent a different number of values than the others, "
            f"who sent {others}"
        )
    counts_from = max(at, state.until) if _has_until_deadline(state, present) else at
    closed = replace(
        state,
        phase=Phase.OPENING if state.skips_agreement else Phase.AGREEING,
        present=tuple(present),
        until=counts_from + UNMASK_TIMEOUT_S,
        asked=0,
        apart="; ".join(filter(None, (exclusion, apart))) or None,
        unextended=shortest if len(shortest) < len(present) else (),
    )
    changes.emit(SetTimer(_deadline_timer(closed), closed.until))
    if not state.is_transient:
        changes.emit(state_message(closed))
    _send_requests(changes, closed, at)


def _has_until_deadline(state: Sum, present: Collection[int]) -> bool:
    """Return whether the committee gets more time: on request, or for a contributing phone."""
    plan = get_sum_plan(state)
    members = set(plan.content.members).intersection(present)
    return state.awaits_committee or any(plan.content.devices[index].leaves for index in members)


def _addable(state: Sum, parts: Mapping[int, Part], count: int) -> list[int]:
    """Return the indexes of the devices whose masked inputs can be summed at a given length.

    An input qualifies if it has exactly that length, or is an extension of such an input.
    """
    factor = state.extension_factor
    return [
        index
        for index, part in parts.items()
        if part.count == count or (factor is not None and part.count >= factor * count)
    ]


def _name(plan: PublishedSumPlan, part: Part) -> str:
    return plan.content.devices[part.device].id


def _value_count(plan: PublishedSumPlan, part: Part) -> int:
    """Return how many values a masked input holds; one value may be encoded as several words."""
    return part.count // WORDS_PER_VALUE if plan.content.is_text else part.count


def _send_requests(changes: TypedChanges, state: Sum, at: float) -> None:
    """Send requests to the devices that have not responded, and schedule a retry."""
    changes.emit(*pending_requests(state, _parts(changes, state)))
    changes.emit(SetTimer(_retry_timer(state), next_retry_at(state, at)))
    store_sum(changes, replace(state, asked=state.asked + 1))


def _member(
    changes: TypedChanges, sum_id: str, device: str, phase: Phase
) -> tuple[Sum, int] | None:
    """Return a secure sum and a device's 1-based committee number, if the sum is in this phase."""
    state = load_sum(changes.get, sum_id)
    if state is None or state.phase is not phase:
        return None
    plan = get_sum_plan(state)
    index = plan.indexes.get(device)
    return (state, plan.content.members.index(index) + 1) if index in plan.content.members else None


def _agreed(changes: TypedChanges, event: SignatureReceived) -> None:
    member = _member(changes, event.sum_id, event.device, Phase.AGREEING)
    if member is None:
        return
    state, number = member
    plan, signature = get_sum_plan(state), event.answer.signature
    signed = {} if signature is None else {number: bytes.fromhex(signature)}
    if signature is None or not masks.count_valid_signatures(plan, state.present, signed):
        changes.emit(_refused(event, event.answer.refused))
        return
    state = replace(state, signatures={**state.signatures, str(number): signature})
    if len(state.signatures) < plan.content.need:
        store_sum(changes, state)
        return
    _send_requests(changes, replace(state, phase=Phase.OPENING, asked=0), event.at)


def _opened(changes: TypedChanges, event: SharesReceived) -> None:
    member = _member(changes, event.sum_id, event.device, Phase.OPENING)
    if member is None:
        return
    state, number = member
    if event.answer.shares is None:
        changes.emit(_refused(event, event.answer.refused))
        return
    if event.answer.page is None:
        state = replace(state, answers={**state.answers, str(number): event.answer.shares})
    else:
        state = _with_page(changes, state, number, event.answer.page, event.answer.shares)
    store_sum(changes, state)
    if str(number) in state.answers and len(state.answers) >= get_sum_plan(state).content.need:
        _add(changes, state)


def _with_page(changes: TypedChanges, state: Sum, member: int, page: int, text: str) -> Sum:
    """Record a page of a committee member's answer, and decrypt its shares after the last one."""
    plan = get_sum_plan(state)
    expected = [page_key(member, n) for n in range(masks.count_pages(plan, state.present))]
    if str(member) in state.answers or page >= len(expected):
        return state
    pages = {**state.pages, expected[page]: text}
    if not all(key in pages for key in expected):
        return replace(state, pages=pages)
    keystream = bytes.fromhex("".join(pages.pop(key) for key in expected))
    parts = _parts(changes, state)
    boxes = {index: bytes.fromhex(parts[index].boxes[member - 1]) for index in state.present}
    shares = masks.decrypt_shares(plan, boxes, keystream).hex()
    return replace(state, pages=pages, answers={**state.answers, str(member): shares})


def _refused(event: SignatureReceived | SharesReceived, why: str | None) -> Note:
    reason = why or "its signature is invalid"
    return note("member.refused", "warning", sum=event.sum_id, device=event.device, why=reason)


def _add(changes: TypedChanges, state: Sum) -> None:
    """Start unmasking a secure sum if the committee's shares are consistent, or wait for more."""
    try:
        adding = build_add_effect(state, _parts(changes, state))
    except masks.UnmaskError as error:
        changes.emit(note("sum.closed", "warning", sum=state.id, why=str(error)))
        return
    store_sum(changes, replace(state, phase=Phase.ADDING, pages={}))
    if get_sum_plan(state).content.v > 1:  # Its boxes are large, and verification needs none.
        for index, part in _parts(changes, state).items():
            changes.put(PART, masked_input_id(state.id, index), replace(part, boxes=()))
    changes.emit(ClearTimer(_retry_timer(state)), ClearTimer(_deadline_timer(state)), adding)


def build_add_effect(state: Sum, parts: Mapping[int, Part]) -> Add:
    """Return the effect that computes a sum's total. The result is deterministic.

    Raises:
        roost.sums.masks.UnmaskError: If too few members responded or their shares are inconsistent.
    """
    plan, chosen = get_sum_plan(state), [parts[index] for index in state.present]
    checks = {part.device: bytes.fromhex(part.checks) for part in chosen}
    answers = {int(n): bytes.fromhex(shares) for n, shares in state.answers.items()}
    remaining_masks = masks.recover_masks(plan, state.present, checks, answers)
    files = [f"u32:{part.offset}:{part.file}" for part in chosen]
    limit = plan.content.limit
    scale = None if limit is None else fixed_point_scale(limit, len(plan.content.devices))
    operations = (*files, *(mask.instruction for mask in remaining_masks))
    count = min(part.count for part in chosen)
    return Add(
        state.id,
        state.topic,
        state.keep_s,
        count,
        operations,
        scale,
        state.on_demand,
        state.thresholds,
        is_int32=plan.content.type is not None,
    )


def _added(changes: TypedChanges, event: TotalComputed) -> None:
    state = load_sum(changes.get, event.sum_id)
    if state is not None and state.phase is Phase.ADDING:
        problem = None if event.problem is None else (event.reason, event.problem)
        _end(changes, state, event.at, problem)


def _end(changes: TypedChanges, state: Sum, at: float, problem: tuple[str, str] | None) -> None:
    """End a secure sum and publish its outcome.

    The latest successful sums keep their data for recomputation, unless that would bypass their
    thresholds or they are transient.
    """
    ended = replace(state, phase=Phase.ENDED, until=at + STATE_RETENTION_S, kept=problem is None)
    store_sum(changes, ended)
    changes.emit(
        state_message(ended, problem),
        ClearTimer(_retry_timer(state)),
        SetTimer(_deadline_timer(state), ended.until),
    )
    if state.awaits_committee and state.plan:  # Do not retain the plan until a distant deadline.
        changes.emit(plan_message(state, PLAN_RETENTION_S))
    if problem is None:
        changes.emit(
            note("sum.added", _log_level(state), sum=state.id, devices=len(state.present)),
            SetTimer(_total_timer(state), at + TOTAL_RETENTION_S),
        )
        if state.thresholds is not None or state.is_transient:
            _forget_parts(changes, ended)
        _forget_older_parts(changes)
    else:
        changes.emit(note("sum.failed", "warning", problem[0], sum=state.id, why=problem[1]))
        _forget_parts(changes, ended)


def _forget_older_parts(changes: TypedChanges) -> None:
    """Delete the masked inputs of the finished sums that exceed the limits on number and size."""
    finished = [
        load_sum(changes.get, state.id)
        for state in changes.all(SUM).values()
        if state.phase is Phase.ENDED and (state.plan or state.segments)
    ]
    with_data = sorted(filter(None, finished), key=lambda state: state.until)
    stored_bytes = 0
    for age, state in enumerate(reversed(with_data)):
        stored_bytes += sum(_WORD_BYTES * part.count for part in _parts(changes, state).values())
        if age >= _MAX_VERIFIABLE_SUMS or (age and stored_bytes > _MAX_VERIFIABLE_BYTES):
            _forget_parts(changes, state)


def _forget_parts(changes: TypedChanges, ended: Sum) -> None:
    """Delete a secure sum's masked inputs and plan, keeping only a record that it existed."""
    if files := tuple(part.file for part in _parts(changes, ended).values()):
        changes.emit(DropFiles(files))
    for index in ended.here:
        changes.put(PART, masked_input_id(ended.id, index), None)
    bare = Sum(ended.id, "", ended.topic, ended.keep_s, ended.until, phase=Phase.ENDED)
    bare = replace(bare, is_transient=ended.is_transient, latest_follow_up=ended.latest_follow_up)
    store_sum(changes, replace(bare, kept=ended.kept, on_demand=ended.on_demand))


def _request_cleared(changes: TypedChanges, event: SumRequestCleared) -> None:
    """Delete a transient sum that has ended, with its total and its retained messages."""
    state = load_sum(changes.get, event.sum_id)
    if state is None or not state.is_transient or state.phase is not Phase.ENDED:
        return
    _total_discarded(changes, TotalDiscarded(event.at, state.id))
    _forget_parts(changes, state)
    changes.put(SUM, state.id, None)
    changes.emit(
        ClearTimer(_deadline_timer(state)),
        *(Publish(topic.format(sum_id=state.id), retain=True) for topic in (SUM_PLAN, SUM_STATE)),
    )


def _total_missed(changes: TypedChanges, event: TotalResendRequested) -> None:
    state = load_sum(changes.get, event.sum_id)
    if state is not None and state.kept:
        changes.emit(SendTotal(state.id, state.topic, state.keep_s, state.on_demand))


def _total_discarded(changes: TypedChanges, event: TotalDiscarded) -> None:
    state = load_sum(changes.get, event.sum_id)
    if state is not None and state.kept:
        store_sum(changes, replace(state, kept=False))
        changes.emit(ClearTimer(_total_timer(state)), DropTotal(state.id))


def _started(changes: TypedChanges, event: Started) -> None:
    """Delete the masked inputs and totals that a killed sum server process left behind.

    Timers take care of repeating that process's requests.
    """
    parts: Mapping[str, Part] = changes.all(PART)
    sums: Mapping[str, Sum] = changes.all(SUM)
    kept = tuple(state.id for state in sums.values() if state.kept or state.phase is Phase.ADDING)
    changes.emit(Tidy(event.at, tuple(part.file for part in parts.values()), kept))


def _on_timer(changes: TypedChanges, event: TimerFired) -> None:
    kind, _, sum_id = event.key.partition(" ")
    if kind == _KEYS_DUE:
        waiting: SumRequested | None = changes.get(ORDER, sum_id)
        if waiting is not None:
            _on_keys_due(changes, waiting, event.at)
        return
    state = load_sum(changes.get, sum_id)
    if state is None:
        return
    if kind == _TOTAL:
        _total_discarded(changes, TotalDiscarded(event.at, sum_id))
    elif kind == _AGAIN:
        _send_requests(changes, state, event.at)
    elif state.phase is Phase.ENDED:
        _forget_parts(changes, state)
        changes.put(SUM, state.id, None)
    elif state.phase is Phase.COLLECTING:
        _close(changes, state, event.at)
    else:
        silent = format_device_names(unresponsive_committee_members(state))
        plan = get_sum_plan(state).content
        is_extended = _has_until_deadline(state, state.present)
        limit = f"within {UNMASK_TIMEOUT_S:g} s{' after the deadline' if is_extended else ''}"
        text = (
            f"cannot unmask the sum: {silent} did not respond {limit}, and "
            f"{plan.need} of {len(plan.members)} committee members are required"
        )
        _end(changes, state, event.at, ("too_few_members", text))


def _deadline_timer(state: Sum) -> str:
    return f"until {state.id}"


def _total_timer(state: Sum) -> str:
    return f"{_TOTAL} {state.id}"


def _retry_timer(state: Sum) -> str:
    return f"{_AGAIN} {state.id}"


_HANDLERS: Final[_Handlers] = {
    Started: _started,
    Connected: _ignore,
    Disconnected: _ignore,
    DeadLettered: _ignore,
    TimerFired: _on_timer,
    KeysPublished: _on_keys,
    SumRequested: _on_request,
    SumRequestCleared: _request_cleared,
    MaskedInputOffered: _part_offered,
    MaskedInputSaved: _part_arrived,
    TaskFinished: _on_task_finished,
    SignatureReceived: _agreed,
    SharesReceived: _opened,
    TotalComputed: _added,
    TotalResendRequested: _total_missed,
    TotalDiscarded: _total_discarded,
}
