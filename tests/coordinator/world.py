"""A harness for the coordinator's core that stores states and timers and simulates adapters.

After every event the invariants are checked that must hold whatever happens.
"""

import hashlib
import itertools
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from roost.chassis.core import Connected, Disconnected, Started, TimerFired
from roost.chassis.effects import ClearTimer, Note, Publish, SetTimer
from roost.chassis.runner.states import EntityStates
from roost.coordinator.core.effects import Average, DropSpools, FetchModel, PublishModel
from roost.coordinator.core.events import (
    AggregationSucceeded,
    BaseModelRead,
    ModelIndexReceived,
    PropletPresenceReceived,
    RoundRequested,
    TaskStateChanged,
    UpdateArrived,
)
from roost.coordinator.core.external_state import RetentionLimits, TaskInfo
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.round.lifecycle import TRANSITIONS
from roost.coordinator.core.round.participants import (
    INVITED,
    PARTICIPANT,
    TRAINING,
    Participant,
    ReceivedUpdate,
    participant_key,
)
from roost.coordinator.core.round.state import Round
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentState,
    MeasureOn,
    ModelIndex,
    ModelLine,
    ModelVersion,
    RoundComplete,
    RoundStart,
    RoundState,
    RoundStatus,
)
from roost.protocol.round.provenance import ModelCode
from roost.protocol.task.state import TaskStatus

BASE = "fl/models/global_model_v0"
DIGEST = "00" * 32
SHAPES, TENSORS = "shapes", (("w", (2,)),)
IMAGE = "oci://example/guest:1"


def sha(payload: str) -> str:
    """Return the digest of a text."""
    return hashlib.sha256(payload.encode()).hexdigest()


def version(
    number: int, digest: str = DIGEST, publish_id: str = "initial", name: str = "global_model"
) -> ModelVersion:
    """Return an entry of the index."""
    return ModelVersion(
        version=number,
        topic=f"fl/models/{name}_v{number}",
        digest=digest,
        sha256="11" * 32,
        size=1000,
        form="safetensors",
        publish_id=publish_id,
    )


@dataclass
class World:
    """A coordinator's core in a simulated environment."""

    keep: RetentionLimits = field(default_factory=RetentionLimits)
    answers: bool = True
    now: float = 1_000.0
    states: EntityStates = field(default_factory=EntityStates)
    timers: dict[str, float] = field(default_factory=dict)
    passing: dict[str, float] = field(default_factory=dict)
    effects: list[Any] = field(default_factory=list)
    versions: list[ModelVersion] = field(default_factory=lambda: [version(0)])
    spools: dict[str, str] = field(default_factory=dict)
    bad: set[str] = field(default_factory=set)
    server_away: bool = False
    hold_base: bool = False
    f16: tuple[str, ...] = ()
    held: list[str] = field(default_factory=list)
    _numbers: Any = field(default_factory=itertools.count)

    def __post_init__(self) -> None:
        self.core = CoordinatorCore(self.keep)
        self.handle(Started(self.now))

    # Making things happen

    def handle(self, event: Any) -> list[Any]:
        """Handle an event, and return its effects and those of its follow-up events."""
        before = {each: (self.round(each), self.participants(each)) for each in self.rounds()}
        decision = self.core.handle(event, self.states)
        for key, state in decision.puts.items():
            self.states.put(key, state)
        for effect in decision.effects:
            match effect:
                case SetTimer(key=timer, at=at, durable=durable):
                    (self.timers if durable else self.passing)[timer] = at
                case ClearTimer(key=timer):
                    self.timers.pop(timer, None)
        made = list(decision.effects)
        self.effects.extend(made)
        self._check(event, before, made)
        if self.answers:
            for effect in list(made):
                made.extend(self._answer(effect))
        return made

    def _answer(self, effect: Any) -> list[Any]:
        match effect:
            case FetchModel(for_id=for_id):
                self.held.append(for_id)
                return [] if self.hold_base else self.read_bases()
            case Average(round_id=round_id, updates=updates):
                return self.handle(AggregationSucceeded(self.now, round_id, sha(repr(updates))))
            case PublishModel() if not self.server_away:
                return self.serve(effect)
            case Publish(topic=topic, payload=payload) if b'"evaluation":{"' in payload:
                return (
                    self.record_evaluation(RoundState.decode(payload)) if "rounds" in topic else []
                )
        return []

    def read_bases(self) -> list[Any]:
        """Complete the pending reads of base models."""
        held, self.held = self.held, []
        read = (SHAPES, TENSORS, self.f16)
        events = (BaseModelRead(self.now, for_id, *read) for for_id in held)
        return [effect for event in events for effect in self.handle(event)]

    def serve(self, effect: PublishModel) -> list[Any]:
        """Accept a model as the model server does, and publish the index."""
        known = [each for each in self.versions if each.publish_id == effect.publish_id]
        if not known and effect.version == len(self.versions):
            entry = version(effect.version, effect.digest, effect.publish_id, effect.name)
            said = {
                "metrics": dict(effect.metrics),
                "parent": effect.parent,
                "privacy": effect.privacy,
                "code": ModelCode.from_label(effect.code),
            }
            self.versions.append(entry.model_copy(update=said))
            known = self.versions[effect.parent].evaluation if effect.parent_evaluation else {}
            if effect.parent_evaluation.get("num_samples", 0) > known.get("num_samples", 0):
                measured = {"evaluation": effect.parent_evaluation}
                self.versions[effect.parent] = self.versions[effect.parent].model_copy(
                    update=measured
                )
        return self.index()

    def record_evaluation(self, state: RoundState) -> list[Any]:
        """Add a round's evaluation to the index, as the model server does."""
        if state.state.final or self.server_away:
            return []
        number = int(state.model_uri.rpartition("_v")[2])
        by = (*self.versions[number].measured_by, state.round_id)
        name = "test" if state.measure_on is MeasureOn.ALL else "evaluation"
        update = {name: state.evaluation, "measured_by": by}
        self.versions[number] = self.versions[number].model_copy(update=update)
        return self.index()

    def index(self) -> list[Any]:
        """Deliver the current index, if connected."""
        if not self.connected:
            return []
        return self.handle(ModelIndexReceived(self.now, self.current_index()))

    def deliver_index(self, index: ModelIndex) -> list[Any]:
        """Deliver the given index."""
        return self.handle(ModelIndexReceived(self.now, index))

    def current_index(self) -> ModelIndex:
        """Return the model server's index."""
        if not self.versions:
            return ModelIndex()
        line = ModelLine(latest=self.versions[-1].version, versions=tuple(self.versions))
        return ModelIndex(models={"global_model": line})

    @property
    def connected(self) -> bool:
        """Whether there is a connection."""
        return self.states.get("connection", "") is not None

    def connect(self) -> list[Any]:
        """Connect to the broker."""
        return self.handle(Connected(self.now, 1))

    def disconnect(self) -> list[Any]:
        """Lose the connection."""
        return self.handle(Disconnected(self.now))

    def restart(self) -> list[Any]:
        """Restart the process, keeping only stored state and timers."""
        self.passing.clear()
        for kind in self.core.volatile:
            for id_ in list(self.states.all(kind)):
                self.states.put((kind, id_), None)
        return self.handle(Started(self.now))

    def announce(self, *proplets: str) -> list[Any]:
        """Deliver the presences of proplets."""
        return [
            effect
            for each in proplets
            for effect in self.handle(PropletPresenceReceived(self.now, each))
        ]

    def advance_time(self, seconds: float) -> list[Any]:
        """Advance the clock, firing timers in order."""
        end = self.now + seconds
        made: list[Any] = []
        while due := sorted(
            (at, key) for key, at in {**self.timers, **self.passing}.items() if at <= end
        ):
            at, key = due[0]
            self.now = max(self.now, at)
            (self.timers if key in self.timers else self.passing).pop(key)
            made += self.handle(TimerFired(self.now, key))
        self.now = end
        return made

    def start_round(
        self, round_id: str = "r", who: Iterable[str] = ("a", "b", "c"), k: int = 2, **more: Any
    ) -> list[Any]:
        """Start a round."""
        fields: dict[str, Any] = {"model_uri": BASE, "task_wasm_image": IMAGE, "timeout_s": 60.0}
        start = RoundStart(
            round_id=round_id, participants=tuple(who), k_of_n=k, **{**fields, **more}
        )
        return self.submit_start(start)

    def submit_start(self, start: RoundStart) -> list[Any]:
        """Start a round with the given request."""
        payload = start.encode().decode()
        return self.handle(RoundRequested(self.now, start, payload, sha(payload)))

    def open(
        self, round_id: str = "r", who: Iterable[str] = ("a", "b", "c"), k: int = 2, **more: Any
    ) -> list[Any]:
        """Connect and open one round."""
        self.connect()
        self.announce(*who)
        self.index()
        return self.start_round(round_id, who, k, **more)

    def send_update(self, sender: str, round_id: str = "r", /, **more: Any) -> list[Any]:
        """Deliver a readable update."""
        return self.handle(
            UpdateArrived(self.now, round_id, self.make_update(sender, round_id, **more))
        )

    def deliver_update(self, arrival: ReceivedUpdate) -> list[Any]:
        """Deliver the given update to the round that it names."""
        return self.handle(UpdateArrived(self.now, arrival.round_id, arrival))

    def make_update(self, sender: str, round_id: str = "r", /, **more: Any) -> ReceivedUpdate:
        """Return a valid update with the given fields overridden."""
        spool = f"{round_id}/{sender}.{next(self._numbers)}"
        self.spools[spool] = sender
        if more:
            self.bad.add(spool)
        good = ReceivedUpdate(
            sender, round_id, BASE, 10, {"loss": 1.0}, spool, SHAPES, tensors=TENSORS
        )
        return replace(good, **more)

    def task(
        self,
        who: str,
        status: TaskStatus,
        round_id: str = "r",
        reason: str | None = None,
        start: str | None = None,
        detail: str | None = None,
        message_code: str | None = None,
    ) -> list[Any]:
        """Deliver a task's state."""
        round_ = self.states.get("round", round_id)
        sha256 = start or (round_.start_sha256 if round_ else "other")
        task = TaskInfo(
            f"{round_id}:{who}", status, sha256, reason, detail, message_code=message_code
        )
        return self.handle(TaskStateChanged(self.now, round_id, who, task))

    # Looking

    def rounds(self) -> Mapping[str, Round]:
        """Return all rounds."""
        return dict(self.states.all("round"))

    def round(self, round_id: str = "r") -> Round:
        """Return one round."""
        found: Round = self.states.get("round", round_id)
        return found

    def invited(self, round_id: str = "r") -> tuple[str, ...]:
        """Return the invited devices, while the round still stores them."""
        invited = self.states.get(INVITED, round_id)
        return invited.participants if invited else ()

    def participants(self, round_id: str = "r") -> dict[str, Participant]:
        """Return what is known of each participant, in the order of the start."""
        return {
            each: self.states.get(PARTICIPANT, participant_key(round_id, each))
            for each in self.invited(round_id)
        }

    def accepted(self, round_id: str = "r") -> set[str]:
        """Return the devices whose updates were accepted."""
        return {
            who for who, participant in self.participants(round_id).items() if participant.accepted
        }

    def published_on(self, topic: str) -> list[bytes]:
        """Return the payloads published on a topic."""
        return [
            each.payload
            for each in self.effects
            if isinstance(each, Publish) and each.topic == topic
        ]

    def outcome(self, round_id: str = "r") -> RoundComplete:
        """Return a round's outcome."""
        return RoundComplete.decode(self.published_on(f"fl/rounds/{round_id}/complete")[-1])

    def state(self, round_id: str = "r") -> RoundState:
        """Return a round's published state."""
        return RoundState.decode(self.published_on(f"fl/rounds/{round_id}/state")[-1])

    def status(self) -> CoordinatorState:
        """Return the coordinator's published status, which reports refusals within a second."""
        if "ledger/" in self.timers:
            self.advance_time(1.0)
        return CoordinatorState.decode(self.published_on("fl/coordinator/state")[-1])

    def experiment(self, experiment_id: str) -> ExperimentState:
        """Return an experiment's published state."""
        return ExperimentState.decode(
            self.published_on(f"fl/experiments/{experiment_id}/state")[-1]
        )

    def notes(self, effects: Iterable[Any] | None = None) -> list[str]:
        """Return the names of log events."""
        return [
            each.event
            for each in (self.effects if effects is None else effects)
            if isinstance(each, Note)
        ]

    def effects_of(self, kind: type[Any]) -> list[Any]:
        """Return the effects of one kind."""
        return [each for each in self.effects if isinstance(each, kind)]

    # Invariants

    def _check(self, event: Any, before: Mapping[str, Any], made: list[Any]) -> None:
        dropped = {spool for each in made if isinstance(each, DropSpools) for spool in each.spools}
        kept: list[str] = []
        for round_id, round_ in self.rounds().items():
            participants = self.participants(round_id)
            self._check_counters(round_, participants)
            round_before, participants_before = before.get(round_id, (None, {}))
            if round_before is not None and round_before.is_id_free:  # A new round may replace it.
                assert round_before.tally.updates == 0
                round_before, participants_before = None, {}
            self._check_round(round_before, participants_before, round_, participants)
            accepted = {
                participant.accepted.spool
                for participant in participants.values()
                if participant.accepted and participant.accepted.spool  # else it is in a sum
            }
            held = {
                participant.held.spool for participant in participants.values() if participant.held
            }
            assert not (accepted | held) & dropped, "what counts is never dropped"
            assert not accepted & self.bad
            if round_.base and round_.base.shapes:
                waits = round_.stragglers.max_staleness and round_.has_closed_or_reached_quorum
                assert waits or not held, "what waited was judged once the base was read"
            kept += accepted | held
        assert len(kept) == len(set(kept)), "no update counts in two rounds"
        if isinstance(event, UpdateArrived):
            spool = event.arrival.spool
            assert (spool in kept) != (spool in dropped), "an update counts or is dropped"
        for each in made:
            if isinstance(each, Average):
                self._check_average(each)
        self._check_records()

    @staticmethod
    def _check_counters(round_: Round, participants: Mapping[str, Participant]) -> None:
        if not participants:
            return
        all_ = list(participants.values())
        assert round_.tally.invited >= len(all_)
        assert round_.tally.updates == sum(member.accepted is not None for member in all_)
        assert round_.tally.held == sum(member.held is not None for member in all_)
        assert round_.tally.failures == sum(member.failed is not None for member in all_)
        assert round_.tally.out == sum(member.cannot_contribute for member in all_)
        assert set(round_.diagnostics.first_failed) <= {
            who for who, participant in participants.items() if participant.failed
        }

    @staticmethod
    def _check_round(
        before: Round | None,
        participants_before: Mapping[str, Participant],
        after: Round,
        participants: Mapping[str, Participant],
    ) -> None:
        assert after.tally.updates <= max(after.policy.k, 0), "no more than k are accepted"
        assert (after.outcome.ended_at is not None) == after.status.final
        if participants:
            for who, participant in participants_before.items():
                if participant.accepted is not None:
                    assert participants[who].accepted == participant.accepted, (
                        "what was accepted stays"
                    )
        if before is not None and not before.is_collecting_updates:
            assert after.tally.updates == before.tally.updates, "nothing counts after the close"
            for who, participant in participants.items():
                assert participant.accepted == participants_before[who].accepted
        if before is None or before.status is after.status:
            return
        reachable, new = {before.status}, {before.status}
        while new:
            new = {to for each in new for to in TRANSITIONS[each].values()} - reachable
            reachable |= new
        assert after.status in reachable, "only along the table"

    def _check_average(self, average: Average) -> None:
        round_ = self.round(average.round_id)
        senders = [self.spools[each.spool] for each in average.updates]
        counted = self.accepted(average.round_id)
        order = [each for each in self.invited(average.round_id) if each in counted]
        if round_.policy.is_summed:
            assert len(senders) == 1, "the sum of all"
        else:
            assert senders == order, "everyone once, in the order of the start"
        assert len(order) >= min(round_.quorum, round_.policy.sufficient_update_count)
        assert round_.status is not RoundStatus.OPEN

    def _check_records(self) -> None:
        """No record outlives its round, and a round that collects has them all."""
        rounds, invited = self.states.all("round"), self.states.all(INVITED)
        assert set(invited) <= set(rounds), "only rounds have invited"
        wanted = {participant_key(each, who) for each in invited for who in self.invited(each)}
        assert set(self.states.all(PARTICIPANT)) == wanted, (
            "everyone invited has a participant, no one else"
        )
        for round_ in rounds.values():
            assert round_.status.final or round_.round_id in invited
            assert round_.status.final == (self.states.get("outcome", round_.round_id) is not None)
        for id_ in self.states.all("task"):
            round_id, _, who = id_.partition("/")
            stray = self.states.get("stray", round_id) is not None
            training = self.states.get(TRAINING, id_)
            round_id = training.counts_in if training else round_id
            round_ = rounds.get(round_id)
            running = round_ and (not round_.status.final or round_.stragglers.max_staleness)
            is_wanted = running and participant_key(round_id, who) in wanted
            assert stray or is_wanted, "tasks are forgotten with their round"
        for training in self.states.all(TRAINING).values():
            round_ = rounds[training.counts_in]
            assert not round_.status.final or round_.stragglers.max_staleness, (
                "nobody trains for no round"
            )
