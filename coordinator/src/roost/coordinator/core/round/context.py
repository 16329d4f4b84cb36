"""Access to one round and its surrounding state while an event is handled.

All changes go through this class, which keeps the round's counters equal to the sums over its
participants. An update reads and writes only its own participant's record. Scans of all
participants happen once per round or at bounded intervals.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Any

from roost.chassis.effects import Effect, SetTimer
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import FetchUpdate
from roost.coordinator.core.external_state import (
    BrokerConnectionState,
    RejectedRoundStartRequest,
    TaskInfo,
)
from roost.coordinator.core.model import ownership
from roost.coordinator.core.model.tensor_shapes import BaseModelShapes, Tensors
from roost.coordinator.core.model.versioning import versions_being_published
from roost.coordinator.core.planning.removed_devices import list_removed
from roost.coordinator.core.round import download_queue
from roost.coordinator.core.round.participants import (
    EMPTY,
    INVITED,
    PARTICIPANT,
    TRAINING,
    AcceptedUpdate,
    InvitedParticipants,
    Participant,
    TrainingAssignment,
    participant_key,
)
from roost.coordinator.core.round.secure_aggregation import SecureSum, get_secure_sum
from roost.coordinator.core.round.state import Round
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.topics import model_name
from roost.wire.blob import Manifest


class RoundContext:
    """A round's state and participants, local to one event.

    Attributes:
        changes: All changes that the event causes, in this round and elsewhere.
        round: The round, including the changes made so far.
        at: The event's time, in epoch seconds.
        changed: Whether the round has been modified.
    """

    def __init__(self, changes: StateChanges, round_: Round, at: float) -> None:
        """Start from the round's state before the event."""
        self.changes, self.round, self.at = changes, round_, at
        self.changed = False
        self._key_prefix = participant_key(round_.round_id, "")

    # Mutations

    def update_round(self, **fields: Any) -> None:
        """Update fields of the round."""
        if any(getattr(self.round, name) != value for name, value in fields.items()):
            self.round, self.changed = replace(self.round, **fields), True

    def update_group(self, group: str, **fields: Any) -> None:
        """Update fields in one of the round's groups, such as its "tally"."""
        before = getattr(self.round, group)
        if any(getattr(before, name) != value for name, value in fields.items()):
            self.update_round(**{group: replace(before, **fields)})

    def emit(self, *effects: Effect) -> None:
        """Add effects to those that the coordinator performs after handling the current event."""
        self.changes.emit(*effects)

    def set_deadline_timer(self) -> None:
        """Set the round's timer to its default timeout, if that is ahead, or to its deadline."""
        round_ = self.round
        is_review_next = round_.policy.waits and self.at < round_.timeout_at
        due = round_.timeout_at if is_review_next else round_.deadline
        self.emit(SetTimer(f"deadline/{round_.round_id}", due))

    def invite(
        self, participants: tuple[str, ...], carried_over: Mapping[str, Participant] | None = None
    ) -> None:
        """Record the invited participants, and the stragglers taken over from earlier rounds."""
        everyone = {**dict.fromkeys(participants, EMPTY), **(carried_over or {})}
        names = (*participants, *(carried_over or ()))
        self.changes.put(INVITED, self.round.round_id, InvitedParticipants(names))
        for proplet_id, participant in everyone.items():
            self.changes.put(PARTICIPANT, self._id(proplet_id), participant)
        stragglers = tuple((carried_over or {}).values())
        self.update_group(
            "tally",
            invited=len(names),
            held=sum(straggler.held is not None for straggler in stragglers),
            failures=sum(straggler.failed is not None for straggler in stragglers),
            out=sum(straggler.cannot_contribute for straggler in stragglers),
            diverged=sum(straggler.diverged for straggler in stragglers),
        )

    def add_participant(self, proplet_id: str, launch: str) -> None:
        """Add a participant whose task is launched by the start request with the id `launch`."""
        self.changes.put(
            INVITED, self.round.round_id, InvitedParticipants((*self.invited, proplet_id))
        )
        self.changes.put(PARTICIPANT, self._id(proplet_id), Participant(since=launch))
        self.update_group("tally", invited=self.round.tally.invited + 1)

    def update_participant(self, proplet_id: str, **fields: Any) -> None:
        """Update fields of an invited participant, and adjust the round's counters."""
        before = self.changes.require(PARTICIPANT, self._id(proplet_id))
        after = replace(before, **fields)
        if after == before:
            return
        self.changes.put(PARTICIPANT, self._id(proplet_id), after)
        round_ = self.round
        self.update_group(
            "tally",
            updates=round_.tally.updates
            + (after.accepted is not None)
            - (before.accepted is not None),
            held=round_.tally.held + (after.held is not None) - (before.held is not None),
            failures=round_.tally.failures
            + (after.failed is not None)
            - (before.failed is not None),
            out=round_.tally.out + after.cannot_contribute - before.cannot_contribute,
            diverged=round_.tally.diverged + after.diverged - before.diverged,
        )

    def store_base_tensor_shapes(
        self, tensors: Tensors, bf16: tuple[str, ...], frozen: tuple[str, ...]
    ) -> None:
        """Store the names and shapes of the base model's tensors, and which are BF16 or frozen."""
        self.changes.put(kinds.SHAPES, self.round.round_id, BaseModelShapes(tensors, bf16, frozen))

    def fetch_large_update(self, sender: str, manifest: Manifest) -> bool:
        """Download a large update, or queue it for download.

        Return False if its sender already has another pending.
        """
        offer = FetchUpdate(self.assignment(sender).round_id, sender, manifest)
        return download_queue.enqueue(self.changes, offer, self.at)

    def resume_download_queue(self) -> None:
        """Resume the download queue, in case the last fetch never reported completion."""
        download_queue.start_queued_fetches(self.changes, self.at)

    def has_presence_from_all(self) -> bool:
        """Return whether every participant is a known device, resuming from the previous check.

        The position is kept only in memory, like the presence messages themselves.
        """
        round_id, invited = self.round.round_id, self.invited
        begin = reached = self.changes.get(kinds.CHECKED_PARTICIPANTS, round_id) or 0
        while reached < len(invited) and not self.is_unknown_device(invited[reached]):
            reached += 1
        if reached != begin:
            self.changes.put(kinds.CHECKED_PARTICIPANTS, round_id, reached)
        return reached == len(invited)

    # Queries

    @property
    def is_participant_list_stored(self) -> bool:
        """Whether the participant list is still stored. It is evicted for old rounds."""
        return self.changes.get(INVITED, self.round.round_id) is not None

    @property
    def invited(self) -> tuple[str, ...]:
        """The ids of the participants, in the order of the start request."""
        invited = self.changes.get(INVITED, self.round.round_id)
        return invited.participants if invited else ()

    def participant(self, proplet_id: str) -> Participant | None:
        """Return a participant's record, or None if it was not invited."""
        return self.changes.get(PARTICIPANT, self._id(proplet_id))

    def participant_in_round(self, round_id: str, proplet_id: str) -> Participant | None:
        """Return a participant's record in another round, if that is still stored."""
        return self.changes.get(PARTICIPANT, participant_key(round_id, proplet_id))

    def participants(self) -> Iterator[tuple[str, Participant]]:
        """Yield each participant's id and record, in the order of the start request."""
        get, prefix = self.changes.require, self._key_prefix
        return ((name, get(PARTICIPANT, prefix + name)) for name in self.invited)

    def participants_without_update(self) -> Iterator[tuple[str, Participant]]:
        """Yield the participants without an accepted update, in the order of the start request."""
        return (
            (proplet_id, participant)
            for proplet_id, participant in self.participants()
            if participant.accepted is None
        )

    @property
    def secure_sum(self) -> SecureSum | None:
        """The round's secure aggregation result, or None if there is none."""
        return get_secure_sum(self.changes, self.round.round_id)

    def accepted_updates(self) -> Iterator[AcceptedUpdate]:
        """Yield the accepted updates in request order, or their secure sum as a single update."""
        if (fit := self.round.fit) is not None and self.round.tally.updates:
            metrics = {"loss": fit.training_loss or 0.0}
            yield AcceptedUpdate("", fit.training_rows, metrics)
            return
        total, max_samples = self.secure_sum, self.round.policy.max_samples
        if total is not None and total.spool:
            samples, evaluation = total.samples(max_samples), total.base_evaluation(max_samples)
            yield AcceptedUpdate(total.spool, samples, total.metrics, evaluation)
            return
        yield from (
            participant.accepted
            for _, participant in self.participants()
            if participant.accepted is not None
        )

    def task(self, proplet_id: str) -> TaskInfo | None:
        """Return the known state of a participant's task, if any."""
        return self.changes.get(kinds.TASK, self._task_id(proplet_id))

    def forget_task(self, proplet_id: str) -> None:
        """Forget a participant's task once nothing more is expected from it."""
        self.changes.put(kinds.TASK, self._task_id(proplet_id), None)
        if self.has_task_from_other_request(proplet_id):
            self.changes.put(TRAINING, self._task_id(proplet_id), None)

    def assignment(self, proplet_id: str) -> TrainingAssignment:
        """Return a participant's training assignment, from this round or an earlier one."""
        if (stored := self.earlier_assignment(proplet_id)) is not None:
            return stored
        round_, base = self.round, self.round.base
        return TrainingAssignment(
            round_id=round_.round_id,
            start_sha256=round_.start_sha256,
            deadline=round_.deadline,
            model_uri=round_.model_uri,
            version=base.version if base else 0,
            digest=base.digest if base else "",
            counts_in=round_.round_id,
        )

    def earlier_assignment(self, proplet_id: str) -> TrainingAssignment | None:
        """Return a participant's assignment if another start request made it, otherwise None."""
        if not self.has_task_from_other_request(proplet_id):
            return None
        return self.changes.get(TRAINING, self._task_id(proplet_id))

    def launched_by(self, proplet_id: str) -> Round | TrainingAssignment:
        """Return the id, digest and model of the start request that a participant answers.

        This is cheaper than `assignment`, which matters for checks that run on every message.
        """
        return self.earlier_assignment(proplet_id) or self.round

    def has_task_from_other_request(self, proplet_id: str) -> bool:
        """Return whether another start request than this round's launched a participant's task.

        That request belongs to an earlier round or to a call for a reserve device.
        """
        participant = self.participant(proplet_id)
        return participant is not None and participant.since is not None

    def is_reserve(self, proplet_id: str) -> bool:
        """Return whether a participant is a standby device that was called into the round."""
        return any(call.who == proplet_id for call in self.round.reserve_calls)

    @property
    def start_request_rejection(self) -> RejectedRoundStartRequest | None:
        """The manager's rejection of the round's start request, if it lists one."""
        return self.changes.get(kinds.REJECTED_START, self.round.start_sha256)

    def is_fetch_pending(self, proplet_id: str) -> bool:
        """Return whether a participant's large update is being fetched or is queued."""
        return (
            download_queue.pending_fetch(self.changes, self._task_id(proplet_id), self.at)
            is not None
        )

    @property
    def base_tensors(self) -> Tensors:
        """The names and shapes of the base model's tensors."""
        shapes = self.changes.get(kinds.SHAPES, self.round.round_id)
        return shapes.tensors if shapes else ()

    @property
    def base_frozen_tensors(self) -> frozenset[str]:
        """The names of the base model's frozen tensors."""
        shapes = self.changes.get(kinds.SHAPES, self.round.round_id)
        return frozenset(shapes.frozen if shapes else ())

    @property
    def base_bf16_tensors(self) -> tuple[str, ...]:
        """The names of the base model's BF16 tensors."""
        shapes = self.changes.get(kinds.SHAPES, self.round.round_id)
        return shapes.bf16 if shapes else ()

    def has_presence_from(self, proplet_id: str) -> bool:
        """Return whether a presence message was ever received from a proplet."""
        return self.changes.get(kinds.PROPLET, proplet_id) is not None

    def is_unknown_device(self, proplet_id: str) -> bool:
        """Return whether a participant that needs a new task is entirely unknown."""
        return (
            not self.has_presence_from(proplet_id)
            and not self.has_task_from_other_request(proplet_id)
            and proplet_id not in list_removed(self.changes)
            and not self.has_participated(proplet_id)
        )

    @property
    def removed_participants(self) -> list[str]:
        """The participants that an operator removed, before or during the round."""
        return [name for name in list_removed(self.changes) if self.participant(name) is not None]

    def has_participated(self, proplet_id: str) -> bool:
        """Return whether the proplet had an update accepted in another round that is still stored.

        The broker may have lost its presence message, which reappears within a minute.
        """
        records = (
            self.participant_in_round(round_id, proplet_id) for round_id in self._stored_round_ids
        )
        return any(record is not None and record.accepted is not None for record in records)

    @cached_property
    def _stored_round_ids(self) -> list[str]:
        """The ids of the other rounds whose participants are still stored."""
        return [
            round_id for round_id in self.changes.all(INVITED) if round_id != self.round.round_id
        ]

    def is_offline(self, proplet_id: str) -> bool:
        """Return whether a proplet's last presence message reported it as offline."""
        info = self.changes.get(kinds.PROPLET, proplet_id)
        return info is not None and info.offline

    @property
    def proplets(self) -> list[str]:
        """The sorted ids of all proplets that have sent a presence message."""
        return sorted(self.changes.all(kinds.PROPLET))

    @property
    def index(self) -> ModelIndex | None:
        """The model index received on the current connection, if any."""
        return self.changes.get(kinds.MODEL_INDEX, "")

    @property
    def connection(self) -> BrokerConnectionState | None:
        """The current broker connection, or None while disconnected."""
        return self.changes.get(kinds.CONNECTION, "")

    @property
    def versions_being_published(self) -> frozenset[int]:
        """The version numbers already claimed by other pending publications of this model."""
        round_ = self.round
        return versions_being_published(self.changes, model_name(round_.model_uri), round_.round_id)

    @property
    def owns_model(self) -> bool:
        """Whether this coordinator owns the base model's versioning."""
        return ownership.is_owned(self.changes, model_name(self.round.model_uri))

    @property
    def start_payload(self) -> str:
        """The text of the accepted start request. It is empty once the round has finished."""
        start = self.changes.get(kinds.START_PAYLOAD, self.round.round_id)
        return start.payload if start else ""

    def _id(self, proplet_id: str) -> str:
        return self._key_prefix + proplet_id

    def _task_id(self, proplet_id: str) -> str:
        participant = self.participant(proplet_id)
        since = participant.since if participant else None
        return participant_key(since or self.round.round_id, proplet_id)
