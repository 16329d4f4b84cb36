"""One round while one event happens to it: what is judged, and what it is judged with.

All that a step changes goes through here, so that the round's counters always are the sums over
its participants. An update reads and writes the record of its own participant alone; what looks at
everyone happens once a round, or at bounded intervals.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Any

from roost.chassis.effects import Effect
from roost.coordinator.core import large_updates, lineages
from roost.coordinator.core.changes import Changes
from roost.coordinator.core.effects import FetchUpdate
from roost.coordinator.core.facts import Connection, PropletInfo, RefusedStart, TaskInfo
from roost.coordinator.core.model_versioning import claimed, model_name
from roost.coordinator.core.participants import (
    EMPTY,
    INVITED,
    PARTICIPANT,
    TRAINING,
    Accepted,
    Invited,
    Participant,
    Training,
    participant_key,
)
from roost.coordinator.core.states import Round
from roost.coordinator.core.summed_updates import Summed, summed
from roost.coordinator.core.tensor_shapes import Shapes, Tensors
from roost.protocol.round.messages import ModelIndex
from roost.wire.blob import Manifest


class RoundContext:
    """A round's state and participants, local to one event.

    Attributes:
        changes: What the event changes, in this round and beside it.
        round: The round as it is by now.
        at: The event's time, in epoch seconds.
        changed: Whether the round is another than before.
    """

    def __init__(self, changes: Changes, round_: Round, at: float) -> None:
        """Begin with a round as it was before the event."""
        self.changes, self.round, self.at = changes, round_, at
        self.changed = False

    # What changes

    def change(self, **fields: Any) -> None:
        """Give fields of the round other values."""
        after = replace(self.round, **fields)
        self.changed = self.changed or after != self.round
        self.round = after

    def emit(self, *effects: Effect) -> None:
        """Ask for effects, after those that were asked for."""
        self.changes.emit(*effects)

    def invite(
        self, participants: tuple[str, ...], late: Mapping[str, Participant] | None = None
    ) -> None:
        """Write down who is invited, and who still trains for an earlier round."""
        everyone = {**dict.fromkeys(participants, EMPTY), **(late or {})}
        names = (*participants, *(late or ()))
        self.changes.put(INVITED, self.round.round_id, Invited(names))
        for who, participant in everyone.items():
            self.changes.put(PARTICIPANT, self._id(who), participant)
        taken = tuple((late or {}).values())
        self.change(
            invited=len(names),
            held=sum(each.held is not None for each in taken),
            failures=sum(each.failed is not None for each in taken),
            out=sum(each.out for each in taken),
            diverged=sum(each.diverged for each in taken),
        )

    def add(self, who: str, launch: str) -> None:
        """Invite one more, whose task the start with this `round_id` launches."""
        self.changes.put(INVITED, self.round.round_id, Invited((*self.invited, who)))
        self.changes.put(PARTICIPANT, self._id(who), Participant(since=launch))
        self.change(invited=self.round.invited + 1)

    def change_participant(self, who: str, **fields: Any) -> None:
        """Learn something of an invited participant, and count it."""
        before: Participant = self.changes.get(PARTICIPANT, self._id(who))
        after = replace(before, **fields)
        if after == before:
            return
        self.changes.put(PARTICIPANT, self._id(who), after)
        round_ = self.round
        self.change(
            updates=round_.updates + (after.accepted is not None) - (before.accepted is not None),
            held=round_.held + (after.held is not None) - (before.held is not None),
            failures=round_.failures + (after.failed is not None) - (before.failed is not None),
            out=round_.out + after.out - before.out,
            diverged=round_.diverged + after.diverged - before.diverged,
        )

    def keep_shapes(self, tensors: Tensors) -> None:
        """Remember the base model's tensors."""
        self.changes.put("shapes", self.round.round_id, Shapes(tensors))

    def fetch(self, sender: str, manifest: Manifest) -> bool:
        """Fetch a large update in its turn; False: another one of its sender has a turn."""
        offer = FetchUpdate(self.training(sender).round_id, sender, manifest)
        return large_updates.ask_for(self.changes, offer, self.at)

    def fetch_next(self) -> None:
        """Go on with what waits to be fetched, in case the last fetch never said its end."""
        large_updates.go_on(self.changes, self.at)

    def all_seen(self) -> bool:
        """Tell whether a presence came of everyone, going on where the last look ended.

        How far that was is known in this process alone, like the presences themselves.
        """
        round_id, invited = self.round.round_id, self.invited
        begin = reached = self.changes.get("seen", round_id) or 0
        while reached < len(invited) and not self.is_unseen(invited[reached]):
            reached += 1
        if reached != begin:
            self.changes.put("seen", round_id, reached)
        return reached == len(invited)

    # What it is judged with

    @property
    def has_participants(self) -> bool:
        """Whether it is known who was invited; of old rounds that was forgotten."""
        return self.changes.get(INVITED, self.round.round_id) is not None

    @property
    def invited(self) -> tuple[str, ...]:
        """Who was invited, in the order of the start."""
        invited: Invited | None = self.changes.get(INVITED, self.round.round_id)
        return invited.participants if invited else ()

    def participant(self, who: str) -> Participant | None:
        """Return what is known of a participant; None: it was not invited."""
        participant: Participant | None = self.changes.get(PARTICIPANT, self._id(who))
        return participant

    def participant_in(self, round_id: str, who: str) -> Participant | None:
        """Return what is known of a participant in another round, as long as that is kept."""
        participant: Participant | None = self.changes.get(
            PARTICIPANT, participant_key(round_id, who)
        )
        return participant

    def participants(self) -> Iterator[tuple[str, Participant]]:
        """Yield everyone in the order of the start."""
        for each in self.invited:
            yield each, self.changes.get(PARTICIPANT, self._id(each))

    def missing(self) -> Iterator[tuple[str, Participant]]:
        """Yield who has no accepted update, in the order of the start."""
        return (
            (who, participant)
            for who, participant in self.participants()
            if participant.accepted is None
        )

    @property
    def summed(self) -> Summed | None:
        """The sum of all updates, if that is all there is of them."""
        return summed(self.changes, self.round.round_id)

    def accepted(self) -> Iterator[Accepted]:
        """Yield the updates that count, in the order of the start; or all as one, their sum."""
        total, most = self.summed, self.round.policy.max_samples
        if total is not None and total.spool:
            samples, found = total.samples(most), total.base_evaluation(most)
            yield Accepted(total.spool, samples, total.metrics, found)
            return
        yield from (each.accepted for _, each in self.participants() if each.accepted is not None)

    def task(self, who: str) -> TaskInfo | None:
        """Return what is known of a participant's task."""
        task: TaskInfo | None = self.changes.get("task", self._task_id(who))
        return task

    def forget_task(self, who: str) -> None:
        """Forget a participant's task: nothing is expected of it any more."""
        self.changes.put("task", self._task_id(who), None)
        if self.is_late(who):
            self.changes.put(TRAINING, self._task_id(who), None)

    def training(self, who: str) -> Training:
        """Return what a participant was asked to train, by this round or an earlier one."""
        known: Training | None = self.changes.get(TRAINING, self._task_id(who))
        if known is not None and self.is_late(who):
            return known
        round_, base = self.round, self.round.base
        return Training(
            round_id=round_.round_id,
            start_sha256=round_.start_sha256,
            deadline=round_.deadline,
            model_uri=round_.model_uri,
            version=base.version if base else 0,
            digest=base.digest if base else "",
            counts_in=round_.round_id,
        )

    def is_late(self, who: str) -> bool:
        """Tell whether a participant's task is that of an earlier round, or of a reserve's call."""
        participant = self.participant(who)
        return participant is not None and participant.since is not None

    def is_reserve(self, who: str) -> bool:
        """Tell whether a participant was called from the reserve."""
        return any(each.who == who for each in self.round.called)

    @property
    def refused_start(self) -> RefusedStart | None:
        """What the manager said, if it lists the round's start among those that it refused."""
        refused: RefusedStart | None = self.changes.get("refused", self.round.start_sha256)
        return refused

    def is_awaited(self, who: str) -> bool:
        """Tell whether a large update of it is being fetched, or waits for that."""
        return large_updates.awaited(self.changes, self._task_id(who), self.at) is not None

    @property
    def base_tensors(self) -> Tensors:
        """Names and shapes of the base model's tensors."""
        shapes: Shapes | None = self.changes.get("shapes", self.round.round_id)
        return shapes.tensors if shapes else ()

    def saw(self, who: str) -> bool:
        """Tell whether a presence of it ever came."""
        return self.changes.get("proplet", who) is not None

    def is_unseen(self, who: str) -> bool:
        """Tell whether nothing is known of a participant that has to be asked."""
        return not self.saw(who) and not self.is_late(who) and not self._took_part(who)

    def _took_part(self, who: str) -> bool:
        """Tell whether its update counted in a round of which the participants are remembered.

        The broker may have forgotten its presence, and it comes back within a minute.
        """
        before = (self.participant_in(each, who) for each in self._remembered)
        return any(each is not None and each.accepted is not None for each in before)

    @cached_property
    def _remembered(self) -> list[str]:
        """The ids of the other rounds of which the participants are known."""
        return [each for each in self.changes.all(INVITED) if each != self.round.round_id]

    def is_offline(self, who: str) -> bool:
        """Tell whether its last presence says that it is offline."""
        info: PropletInfo | None = self.changes.get("proplet", who)
        return info is not None and info.offline

    @property
    def proplets(self) -> list[str]:
        """The ids of all proplets of which a presence came."""
        return sorted(self.changes.all("proplet"))

    @property
    def index(self) -> ModelIndex | None:
        """The index as received on the present connection."""
        index: ModelIndex | None = self.changes.get("index", "")
        return index

    @property
    def connection(self) -> Connection | None:
        """The present connection."""
        connection: Connection | None = self.changes.get("connection", "")
        return connection

    @property
    def claimed(self) -> frozenset[int]:
        """Version numbers that other publications of this model were sent with."""
        round_ = self.round
        return claimed(self.changes, model_name(round_.model_uri), round_.round_id)

    @property
    def is_lineage_known(self) -> bool:
        """Whether the base model is this coordinator's to number."""
        return lineages.is_known(self.changes, model_name(self.round.model_uri))

    @property
    def start(self) -> str:
        """The accepted start's text; empty once the round has ended."""
        start = self.changes.get("start", self.round.round_id)
        return start.payload if start else ""

    def _id(self, who: str) -> str:
        return participant_key(self.round.round_id, who)

    def _task_id(self, who: str) -> str:
        participant = self.participant(who)
        since = participant.since if participant else None
        return participant_key(since or self.round.round_id, who)
