"""Rounds of learning: list, start and watch them."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Literal, TypeAlias, TypedDict, TypeVar, Unpack

from roost.client.connection import Wire, kept
from roost.client.devices import Numbers, device_numbers
from roost.client.errors import NotFound, RoostError, UsageProblem, WaitedTooLong
from roost.client.follow import round_changes, subscribe_round
from roost.client.ids import fresh_id, require_id
from roost.client.orders import Fields, complete, decode_order, naming_program
from roost.client.retained import all_rounds
from roost.client.table import Listed
from roost.client.things import Round
from roost.protocol.round.messages import (
    EvaluationStart,
    RoundComplete,
    RoundStart,
    RoundState,
    RoundStatus,
)
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_EVALUATE, ROUND_START, ROUND_STATE

_COLUMNS: Mapping[str, Callable[[Round], object]] = {
    "round_id": lambda each: each.round_id,
    "status": lambda each: each.status.value,
    "updates": lambda each: each.updates,
    "model": lambda each: each.outcome and each.outcome.model_topic,
    "message": lambda each: each.outcome and each.outcome.message,
}

#: Opens a connection.
Connect: TypeAlias = Callable[[], AbstractContextManager[Wire]]
Change = TypeVar("Change")

#: How long to wait until a service has taken an order.
ANSWER_S = 30.0
#: What exists shows its state at once.
KNOWN_WITHIN_S = 5.0


class Policy(TypedDict, total=False):
    """How a round is to go; what is left out is chosen as `roost round start` does.

    Attributes:
        model: the base model: a name, for its newest version, or the topic of one version.
        image: the guest that trains the model: `blob:…`, `oci://…` or `file:…`.
        program: the name of a program that devices' owners allowed, which trains instead. If there
            is no such model yet, it makes the first version.
        participants: names of the proplets to invite; left out, all that are online.
        labels: instead, invite those that are online and have all these labels.
        hyperparams: settings for the guest, such as `{"lr": 0.05}`.
        k: close the round after this many updates; left out, all participants.
        timeout_s: end the round after this many seconds.
        work_s: give each device the steps that take it about so many seconds, in the place of
            epochs.
        guest_s: end a guest after this many seconds.
        on_timeout: what to do if too few updates arrive in time.
        min_updates: with `on_timeout="aggregate"`: fail with fewer updates than this.
        on_worse: what to do if the model becomes much worse.
        strategy: how to average, such as `"fedadam"` or `"median"`; left out, FedAvg.
        update_type: `"F16"`, `"I8"` or `"topk:0.05"`: let updates travel in half, a quarter or a
            fortieth of the bytes.
            With `"sum"` the server receives masked updates and unmasks their sum.
        sum_of: with that: fail with fewer devices in the sum; left out, 3.
        model_type: `"I8"`: let the model travel to the devices in a quarter of the bytes; it wants
            an `update_type`.
        strategy_settings: numbers for that, such as `{"lr": 0.02}`.
        epsilon: train with noise, so that the model tells at most so much of any one row; it
            counts all rounds since the model's first version. A warning says if rows are too few.
        at_least: let devices come and go: one that has left is not waited for, and so many updates
            suffice when no more can come. An experiment asks before each round who is ready, and
            waits until so many are.
        reserve: names of proplets that take part only if fewer than `k` or `at_least` are there,
            or have answered after `reserve_after_s`. A round's outcome says when they did.
        reserve_after_s: left out, half of `timeout_s`.
    """

    model: str
    image: str
    program: str
    participants: Sequence[str]
    labels: Mapping[str, str]
    hyperparams: Mapping[str, object]
    k: int
    timeout_s: float
    guest_s: float
    on_timeout: Literal["fail", "aggregate"]
    min_updates: int
    on_worse: Literal["keep", "rollback"]
    strategy: str
    strategy_settings: Mapping[str, float]
    update_type: str
    sum_of: int
    model_type: Literal["F32", "I8"]
    epsilon: float
    work_s: float
    at_least: int
    reserve: Sequence[str]
    reserve_after_s: float


_IN_ORDERS = {"model": "model_uri", "image": "task_wasm_image", "k": "k_of_n"}


def policy_fields(policy: Policy) -> Fields:
    """The fields of an order that a policy gives.

    Raises:
        UsageProblem: one of its names is none, which must not pass for "left out".
    """
    known = Policy.__annotations__
    for name in policy:
        if name not in known:
            raise UsageProblem(f"there is no setting {name!r}; there are {', '.join(known)}")
    fields: Fields = {_IN_ORDERS.get(name, name): value for name, value in policy.items()}
    for name in fields.keys() & {"participants", "reserve"}:
        fields[name] = [fields[name]] if isinstance(fields[name], str) else list(fields[name])
    return fields


def to_known(wire: Wire, kind: str, id_: str, changes: Iterator[Change]) -> Iterator[Change]:
    """Yield the changes of something that exists, and was subscribed to.

    Raises:
        RoostError: nothing was heard of it.
    """
    wire.catch_up()  # however far away the broker is
    heard = False
    try:
        for change in changes:
            heard = True
            yield change
    except WaitedTooLong as problem:
        if heard:
            raise
        raise NotFound(
            f"nothing is known of {kind} {id_!r}; {kind}s() lists the others"
        ) from problem


@dataclass(frozen=True)
class Rounds:
    """The rounds of one Roost; called, it lists those that the broker still knows of."""

    _connect: Connect = field(repr=False)

    def __call__(self) -> list[Round]:
        """Every round that the broker still knows of, by id."""
        with self._connect() as wire:
            return Listed(all_rounds(wire), _COLUMNS)

    def start(self, round_id: str | None = None, **policy: Unpack[Policy]) -> str:
        """Start a round; return its id once the coordinator has taken the order.

        Args:
            round_id: an id that was never used; left out, a new one.
            **policy: how it is to go; see `Policy`.

        Raises:
            UsageProblem: the order cannot be carried out as it is.
            RoostError: the coordinator refused it, or the id was used before.
            WaitedTooLong: no coordinator answered.
        """
        given = {} if round_id is None else {"round_id": round_id}
        return self.order({**policy_fields(policy), **given})

    def order(self, fields: Fields) -> str:
        """Start a round by the fields of its message, `fl/rounds/start`; return its id.

        With the field `measure_on` it measures a model and trains nothing (`fl/rounds/evaluate`).
        What is left out is chosen as `start` does, which raises the same.
        """
        trains = "measure_on" not in fields
        kind, topic = (RoundStart, ROUND_START) if trains else (EvaluationStart, ROUND_EVALUATE)
        name = require_id("round", fields.get("round_id", fresh_id("r")))
        fields = {**naming_program(fields), "round_id": name}
        with self._connect() as wire:
            order = decode_order(kind, complete(wire, fields))
            topics = (ROUND_STATE.format(round_id=name), ROUND_COMPLETE.format(round_id=name))
            if wire.collect(*topics):
                raise RoostError(f"round {name} was started before: choose another id")
            subscribe_round(wire, name)
            publish = lambda: wire.publish(topic.template, order)  # noqa: E731
            first = next(round_changes(wire, name, ANSWER_S, order=publish))
        status = first.outcome if isinstance(first, RoundComplete) else first.state
        if status is RoundStatus.FAILED:
            raise RoostError(first.message or f"round {name} failed at once")
        return name

    def watch(self, round_id: str) -> Iterator[RoundState | RoundComplete]:
        """Yield each change of a round as it comes; the last one is its outcome.

        Raises:
            NotFound: nothing is known of it.
            NoBroker: the broker went away and did not come back.
        """
        with self._connect() as wire:
            subscribe_round(wire, require_id("round", round_id))
            changes = round_changes(wire, round_id, KNOWN_WITHIN_S)
            yield from to_known(wire, "round", round_id, changes)

    def outcome(self, round_id: str) -> RoundComplete | None:
        """How a round ended; None if it runs or nothing is known of it."""
        with self._connect() as wire:
            name = require_id("round", round_id)
            return kept(wire, ROUND_COMPLETE, RoundComplete, round_id=name)

    def devices(self, round_id: str) -> dict[str, Numbers]:
        """What each device measured whose update counted: numbers such as `accuracy`, by name.

        Of a round that trained they are of its training. In an experiment with `evaluate_every`
        the round `ID:0004.evaluation` measured the version that `ID:0004` made.

        Raises:
            NotFound: nothing is known of the round, or it has not ended.
        """
        complete = self.outcome(round_id)
        if complete is None:
            raise NotFound(f"nothing is known of how round {round_id!r} ended")
        with self._connect() as wire:
            return device_numbers(wire, complete)
