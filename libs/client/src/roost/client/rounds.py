"""Listing, starting and watching training rounds."""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from typing import Any, Literal, TypeAlias, TypedDict, TypeVar, Unpack

from roost.client.errors import NotFound, RoostError, UsageError, WaitTimeoutError
from roost.client.formatting.notices import NoticePrinter
from roost.client.formatting.reporter import log_notice
from roost.client.formatting.text_table import TabularList, escape_control_characters
from roost.client.ids import require_id
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.client.projects.packing import Project
from roost.client.requests.idempotency import require_unused_id
from roost.client.state.device_metrics import Metrics, read_device_metrics
from roost.client.state.entities import Round
from roost.client.state.queries import list_rounds
from roost.client.state.service_faults import Notify
from roost.client.state.watch import round_changes, subscribe_round
from roost.client.tabular.model_builder import require_online_table
from roost.client.training_requests import parse_request, prepare_round, publish_request
from roost.protocol.round.messages import (
    ExperimentState,
    RoundComplete,
    RoundPolicy,
    RoundState,
    RoundStatus,
)
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.wire.spelling import spelling_hint

_COLUMNS: Mapping[str, Callable[[Round], object]] = {
    "round_id": lambda round_: round_.round_id,
    "status": lambda round_: round_.status.value,
    "updates": lambda round_: round_.updates,
    "model": lambda round_: round_.outcome and round_.outcome.model_topic,
    "message": lambda round_: round_.outcome and round_.outcome.message,
}

ConnectionFactory: TypeAlias = Callable[[], AbstractContextManager[BrokerConnection]]
"""A factory that opens a broker connection."""
Change = TypeVar("Change")
Report = TypeVar("Report", bound=ExperimentState | RoundState | RoundComplete)

RESPONSE_TIMEOUT_S = 30.0
"""The timeout for a service to accept a request."""
LOOKUP_TIMEOUT_S = 5.0
"""The timeout for an existing object's state, which is retained and so arrives immediately."""


class Policy(TypedDict, total=False):
    """The options of a round. Omitted options have the same defaults as in `roost round start`.

    The other round settings of `fl/rounds/start` are accepted under their field names.

    Attributes:
        model: The base model: a name (for its newest version) or the topic of a version.
        data: The name of the devices' dataset to train on, which is also the default `model`. If
            tables have no model yet, one is built to fit them.
        image: The guest that trains the model: `blob:…`, `oci://…` or `file:…`.
        program: The name of an owner-approved program to train with instead of a guest. If the
            model does not exist yet, the program creates its first version.
        project: A folder of Python code to train with. It is sent to the devices, and the call
            waits until enough owners have approved it.
        args: The command-line arguments of the project's script.
        participants: The names of the proplets to invite. Defaults to all that are online.
        labels: Instead of `participants`, invite the online proplets that have all these labels.
        hyperparams: The hyperparameters for the guest, such as `{"lr": 0.05}`.
        k: Close the round after this many updates. Defaults to the number of participants.
        timeout_s: End the round after this many seconds. Defaults to 300, or for a model above
            8 MB to a longer time that follows from its size and that transfers extend.
        work_s: Instead of a number of epochs, give each device as many steps as it can run in
            about this many seconds.
        guest_s: Stop a guest after this many seconds.
        on_timeout: The action to take if too few updates arrive in time.
        min_updates: With `on_timeout="aggregate"`, the minimum number of updates to succeed.
        on_worse: The action to take if the model becomes much worse.
        strategy: The aggregation strategy, such as `"fedadam"` or `"median"`. Defaults to FedAvg.
        update_type: Update compression: `"F16"`, `"I8"` or `"topk:0.05"` sends 1/2, 1/4 or 1/40
            of the bytes. `"sum"` selects secure aggregation: the server receives masked updates
            and unmasks their sum.
        sum_of: The minimum number of devices for secure aggregation. Defaults to 3.
        sum_encoding: `wide` or `compatible`. Defaults to the smallest that all devices support.
        model_type: `"I8"` sends devices a quantized model, in 1/4 of the bytes. Requires an
            `update_type`.
        strategy_settings: The parameters of the aggregation strategy, such as `{"lr": 0.02}`.
        epsilon: Train with differential privacy, limiting what the model reveals about any one
            row. The budget covers all rounds since the model's first version. Issues a warning
            if there are too few rows.
        at_least: Tolerate devices that join and leave. The round does not wait for a device that
            has left, and this many updates suffice once no more can arrive. Before each round, an
            experiment checks which devices are ready and waits until this many are.
        reserve: The names of standby proplets. They take part only if fewer than `k` or
            `at_least` devices are available, or have responded after `reserve_after_s`. The
            round's outcome records when they were used.
        reserve_after_s: The delay before inviting the reserve. Defaults to half of `timeout_s`.
    """

    model: str
    data: str
    image: str
    program: str
    project: str | os.PathLike[str] | Project
    args: Sequence[str]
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
    sum_encoding: str
    model_type: Literal["F32", "I8"]
    epsilon: float
    work_s: float
    at_least: int
    reserve: Sequence[str]
    reserve_after_s: float


_REQUEST_FIELD_NAMES = {"model": "model_uri", "image": "task_wasm_image", "k": "k_of_n"}


def round_options_to_fields(policy: Policy, other_options: Sequence[str] = ()) -> dict[str, Any]:
    """Convert round options to the fields of a request.

    Args:
        policy: The round options.
        other_options: The caller's named parameters, which the error also lists as valid.

    Raises:
        UsageError: If an option is unknown, so that a typo is not silently ignored.
    """
    settings = [
        name for name in RoundPolicy.model_fields if name not in _REQUEST_FIELD_NAMES.values()
    ]
    known = dict.fromkeys([*Policy.__annotations__, *settings])
    for name in policy:
        if name not in known:
            hint = spelling_hint(name, [*other_options, *known])
            valid = ", ".join([*other_options, *known])
            raise UsageError(f"unknown option {name!r}; valid options: {valid}{hint}")
    fields: dict[str, Any] = {
        _REQUEST_FIELD_NAMES.get(name, name): value for name, value in policy.items()
    }
    for name in fields.keys() & {"participants", "reserve"}:
        fields[name] = [fields[name]] if isinstance(fields[name], str) else list(fields[name])
    if (project := fields.pop("project", None)) is not None:
        fields["project"] = project if isinstance(project, Project) else Project(project)
    if args := fields.pop("args", None):
        if isinstance(args, str):
            raise UsageError(f"args must be a list, such as {args.split()}, got {args!r}")
        if project is None:
            raise UsageError("args needs `project`; a program's owner sets its arguments")
        words = (*fields["project"].args, *map(str, args))
        fields["project"] = replace(fields["project"], args=words)
    return fields


def watch_existing(
    wire: BrokerConnection, kind: str, id_: str, changes: Iterator[Change]
) -> Iterator[Change]:
    """Yield the state changes of a round, task or experiment that is already subscribed to.

    Raises:
        NotFound: If no state arrives at all.
    """
    wire.catch_up()  # Keeps the broker's latency out of the timeout.
    received_any = False
    try:
        for change in changes:
            received_any = True
            yield change
    except WaitTimeoutError as error:
        if received_any:
            raise
        raise NotFound(f"unknown {kind} {id_!r}; {kind}s() lists all {kind}s") from error


def log_warnings(reports: Iterator[Report], except_codes: tuple[str, ...] = ()) -> Iterator[Report]:
    """Yield reports and log each warning once, except those that `start` has reported."""
    printer = NoticePrinter(
        lambda text: log_notice(escape_control_characters(text)), warnings_only=True
    )
    for report in reports:
        if not isinstance(report, RoundState):  # More devices may report the same warning.
            printer.show(
                notice
                for notice in report.notices
                if notice.code not in (NoticeCode.PREPARATION, *except_codes)
            )
        yield report


@dataclass(frozen=True)
class Rounds:
    """The round API. Call it to list the rounds that the broker still retains."""

    _connect: ConnectionFactory = field(repr=False)

    def __call__(self) -> list[Round]:
        """List the rounds that the broker still retains, sorted by ID."""
        with self._connect() as wire:
            return TabularList(list_rounds(wire), _COLUMNS)

    def start(self, round_id: str | None = None, **policy: Unpack[Policy]) -> str:
        """Start a round and return its ID once the coordinator has accepted the request.

        Args:
            round_id: An unused ID. Generated by default.
            **policy: The round's options; see `Policy`.

        Raises:
            UsageError: If the request is invalid.
            RoostError: If the coordinator rejects the request, or the ID is already used.
            WaitTimeoutError: If no coordinator responds.
        """
        given = {} if round_id is None else {"round_id": round_id}
        return self.submit({**round_options_to_fields(policy), **given})

    def submit(self, fields: Mapping[str, Any], tell: Notify | None = None) -> str:
        """Start a round from the raw fields of an `fl/rounds/start` message, and return its ID.

        With the field `measure_on`, the round evaluates a model instead of training it
        (`fl/rounds/evaluate`). Defaults and exceptions are the same as for `start`. The `tell`
        callback receives the notes and warnings that the command would print.
        """
        given = parse_request("round", fields)
        name = given.round_id
        with self._connect() as wire:
            require_unused_id(wire, "round", name)
            require_online_table(wire, given)
            request = prepare_round(wire, given, RESPONSE_TIMEOUT_S, tell)
            subscribe_round(wire, name)
            publish = lambda: publish_request(wire, request)  # noqa: E731
            first = next(round_changes(wire, name, RESPONSE_TIMEOUT_S, order=publish))
        status = first.outcome if isinstance(first, RoundComplete) else first.state
        if status is RoundStatus.FAILED:
            raise RoostError(first.message or f"round {name} failed immediately")
        return name

    def watch(self, round_id: str) -> Iterator[RoundState | RoundComplete]:
        """Yield a round's state changes as they arrive, ending with its outcome.

        Raises:
            NotFound: If the round is unknown.
            NoBroker: If the broker disconnects and does not come back.
        """
        with self._connect() as wire:
            subscribe_round(wire, require_id("round", round_id))
            changes = round_changes(wire, round_id, LOOKUP_TIMEOUT_S)
            yield from log_warnings(watch_existing(wire, "round", round_id, changes))

    def outcome(self, round_id: str) -> RoundComplete | None:
        """Return a round's outcome, or None if the round is still running or unknown."""
        with self._connect() as wire:
            name = require_id("round", round_id)
            return get_retained(wire, ROUND_COMPLETE, RoundComplete, round_id=name)

    def devices(self, round_id: str) -> dict[str, Metrics]:
        """Return the metrics, such as `accuracy`, of each device whose update was accepted.

        For a training round, these are training metrics. In an experiment with `evaluate_every`,
        the round `ID:0004.evaluation` evaluates the version that round `ID:0004` produced.

        Raises:
            NotFound: If the round is unknown or has not ended.
        """
        complete = self.outcome(round_id)
        if complete is None:
            raise NotFound(f"round {round_id!r} is unknown or has not finished")
        with self._connect() as wire:
            return read_device_metrics(wire, complete)
