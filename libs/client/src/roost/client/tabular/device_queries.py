"""Tasks that ask devices about their tables: a summary, a fit check, or a secure sum."""

import json
import time
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

from roost.client.errors import RoostError
from roost.client.ids import SITE_PROGRAM, generate_id
from roost.client.mqtt.connection import BrokerConnection, decode_received, list_retained
from roost.client.requests.defaults import SITE_IMAGE
from roost.client.state.table_queries import TABLE_QUERY_PREFIX
from roost.client_wasm.images import training_images
from roost.protocol.round.model_types.survey import CATEGORIES_HYPERPARAM
from roost.protocol.round.topics import TABLE
from roost.protocol.task.presence import Presence
from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.request import TaskInput, TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sums import PrivateSum, SumState, SumStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.stderr_summary import find_error_line
from roost.protocol.task.topics import (
    LAUNCH,
    PRESENCE,
    RESEND,
    STATE,
    SUM_RESEND,
    SUM_SERVER,
    SUM_STATE,
)
from roost.wire.json import InvalidJsonError, read_json

SCHEMA_INPUT: Final = "schema"
"""The input that holds the model's schema."""
_WITHHELD_VARIABLE: Final = "REPORT_WITHHELD"
_ANY_CLASS_VARIABLE: Final = "ANY_CLASS"
_REFUSED: Final = "its owner's policy does not allow it to report its columns"
_NO_SITES: Final = "it is a whole site, which cannot take part in a private request"
_UNMASK_S: Final = 60.0
"""The sum server gives the committee a minute to unmask the total."""
_MERGE_S, _MERGE_TIMEOUTS = 120.0, 4
"""A device may take this long to merge its collected rows before a task (STREAM-041). A short
timeout allows only a multiple of itself."""
_ANNOUNCE_S: Final = 2.0
"""The time that a proplet may take to announce a new mount."""


class TableQuery(StrEnum):
    """The kinds of query about a table, each an argument of the training guest."""

    DESCRIBE = "describe"
    COLUMNS = "columns"
    ROUNDED_COLUMNS = "rounded-columns"
    CHECK = "check"
    PRIVATE_CHECK = "private-check"
    CLASSES = "classes"
    CATEGORIES = "categories"
    SURVEY = "survey"

    @property
    def is_private(self) -> bool:
        """Whether the query is used with secure aggregation or differential privacy."""
        return self not in (TableQuery.DESCRIBE, TableQuery.CHECK)

    @property
    def is_survey(self) -> bool:
        """Whether the query asks for the names of classes or categories."""
        return self in (TableQuery.CLASSES, TableQuery.CATEGORIES, TableQuery.SURVEY)


@dataclass
class TableQueryReplies:
    """The devices' replies to one query.

    Attributes:
        answers: The JSON that each device sent.
        problems: Why each of the other devices sent none.
        refused: The devices among those whose owner's policy forbids the query.
        failed_sites: The child sites among those whose task failed.
        sites: The devices that are child sites.
    """

    answers: dict[str, Mapping[str, Any]] = field(default_factory=dict)
    problems: dict[str, str] = field(default_factory=dict)
    refused: set[str] = field(default_factory=set)
    failed_sites: set[str] = field(default_factory=set)
    sites: set[str] = field(default_factory=set)


def query_devices(
    wire: BrokerConnection,
    query: TableQuery,
    mount: str,
    devices: Sequence[str],
    timeout_s: float,
    *,
    schema: str | None = None,
    evaluators: Container[str] = (),
    inputs: Sequence[str] = (),
) -> TableQueryReplies:
    """Run a query on each device, and collect the replies.

    Args:
        wire: The connection.
        query: What to ask.
        mount: The name of the data.
        devices: The devices to ask. A child site replies for all of its devices.
        timeout_s: How long to wait for them. A device that has received the query also gets time
            to merge its collected rows.
        schema: For a fit check, the result of `schema_for_devices`.
        evaluators: For a fit check, the devices that do not train, so that any class fits.
        inputs: For `categories`, the only columns that a device reports.
    """
    cards = list_retained(wire, PRESENCE, Presence)
    sites = {card.proplet_id for card in cards if SITE_PROGRAM in card.programs}
    replies = TableQueryReplies(sites=sites)
    if query.is_private:
        replies.problems |= {name: _NO_SITES for name in devices if name in sites}
    if query.is_survey:  # The task would only fail on these devices.
        forbidding = {card.proplet_id for card in cards if _forbids_queries(card, mount)}
        replies.refused |= forbidding.intersection(devices)
        replies.problems |= dict.fromkeys(replies.refused, _REFUSED)
    asked = [name for name in dict.fromkeys(devices) if name not in replies.problems]
    if not asked:
        return replies
    survey = generate_id(TABLE_QUERY_PREFIX)
    topics = {TABLE.format(survey_id=survey, proplet_id=name): name for name in asked}
    tasks = {f"{survey}-{n}": name for n, name in enumerate(asked, 1)}
    subscriptions = [*topics, *(STATE.format(task_id=task_id) for task_id in tasks)]
    wire.subscribe(*subscriptions)
    env = _environment(mount, timeout_s)
    if inputs:
        env["HYPERPARAMS"] = json.dumps({"dataset": mount, CATEGORIES_HYPERPARAM: [*inputs]})
    if query is TableQuery.DESCRIBE:
        env[_WITHHELD_VARIABLE] = "1"
    for (topic, name), task_id in zip(topics.items(), tasks, strict=True):
        image, argument = _choose_command(query, is_site=name in sites)
        request = TaskRequest(
            task_id=task_id,
            proplet=name,
            image=image,
            args=(argument.value,),
            env={**env, _ANY_CLASS_VARIABLE: "1"} if name in evaluators else env,
            inputs=() if schema is None else (TaskInput(name=SCHEMA_INPUT, text=schema),),
            mounts=(f"{mount}?",),
            outputs=(TaskOutput(file="table", topic=topic),),
            deadline_s=_with_merge_time(timeout_s),
        )
        wire.publish(LAUNCH.template, request)
    _collect(wire, replies, topics, tasks, sites, timeout_s)
    wire.unsubscribe(*subscriptions)
    return replies


def _collect(
    wire: BrokerConnection,
    replies: TableQueryReplies,
    topics: Mapping[str, str],
    tasks: Mapping[str, str],
    sites: set[str],
    timeout_s: float,
) -> None:
    """Wait until every queried device has replied or failed."""
    started, waits_s = time.monotonic(), dict.fromkeys(tasks.values(), timeout_s)
    while pending := {*tasks.values()} - replies.answers.keys() - replies.problems.keys():
        received = wire.next(started + max(map(waits_s.__getitem__, pending)) - time.monotonic())
        if received is None:
            replies.problems |= {
                name: f"no response within {waits_s[name]:g} s" for name in sorted(pending)
            }
        elif received.topic in topics:
            name = topics[received.topic]
            try:
                replies.answers[name] = read_json(wire.resolve_payload(received, timeout_s))
            except InvalidJsonError as problem:
                replies.problems[name] = str(problem)
        elif (state := decode_received(STATE, received, TaskState)) and state.task_id in tasks:
            name = tasks[state.task_id]
            if state.state in (TaskStatus.DISPATCHED, TaskStatus.RUNNING):
                waits_s[name] = _with_merge_time(timeout_s)
            _record_failure(replies, name, state, sites)
            if state.state is TaskStatus.SUCCEEDED and name in pending:  # Its reply was lost.
                wire.publish(RESEND.format(task_id=state.task_id), b"")


def _with_merge_time(timeout_s: float) -> float:
    return timeout_s + min(_MERGE_S, _MERGE_TIMEOUTS * timeout_s)


def _choose_command(query: TableQuery, *, is_site: bool) -> tuple[str, TableQuery]:
    """Return the images that may answer a table query, and their argument."""
    guests = " ".join(training_images())
    if query is TableQuery.DESCRIBE:
        # Peer: 0.6.0, whose guest answers `describe` with exact statistics and every class.
        return (SITE_IMAGE, query) if is_site else (guests, TableQuery.ROUNDED_COLUMNS)
    return guests if query.is_private else f"{SITE_IMAGE} {guests}", query


def _forbids_queries(card: Presence, mount: str) -> bool:
    """Return whether a device is known to allow no training guest."""
    return all(card.may_read(mount, image) is False for image in training_images())


def _environment(mount: str, timeout_s: float) -> dict[str, str]:
    return {"HYPERPARAMS": json.dumps({"dataset": mount}), "TIMEOUT_S": f"{timeout_s:g}"}


def _record_failure(
    replies: TableQueryReplies, name: str, state: TaskState, sites: set[str]
) -> None:
    if not (state.state.final and state.reason):
        return
    error = find_error_line(state.stderr_tail or "").removeprefix("error: ")
    replies.problems[name] = error or state.message or state.reason
    if state.reason == DATA_REFUSED.name:
        replies.problems[name] = _REFUSED
        replies.refused.add(name)
    elif name in sites:
        replies.failed_sites.add(name)


def find_incompatible_devices(
    wire: BrokerConnection,
    query: TableQuery,
    mount: str,
    devices: Sequence[str],
    timeout_s: float,
    schema: str,
    *,
    evaluators: Container[str] = (),
    on_skipped_rows: Callable[[list[str]], object] | None = None,
) -> dict[str, str]:
    """Let each device compare its table with a schema, and return why some do not fit.

    A device that cannot be asked may still train, so it counts as fitting: one whose owner's policy
    forbids the check, and a child site of a release without it. The `evaluators` may have any
    class, because an evaluation counts one that the model lacks as wrong. `on_skipped_rows`
    receives the devices that fit but have a rare class that the model lacks, if there are any.
    """
    forbidding = {
        card.proplet_id
        for card in list_retained(wire, PRESENCE, Presence)
        if _forbids_queries(card, mount) and SITE_PROGRAM not in card.programs
    }
    asked = [name for name in devices if name not in forbidding]
    replies = query_devices(
        wire, query, mount, asked, timeout_s, schema=schema, evaluators=evaluators
    )
    unchecked = replies.refused | replies.failed_sites
    reasons = {name: why for name, why in replies.problems.items() if name not in unchecked}
    for name, answer in replies.answers.items():
        if not isinstance(answer, Mapping) or "fits" not in answer:
            reasons[name] = "its reply to the check cannot be read"
        elif answer["fits"] is not True:
            reasons[name] = f"it {answer.get('reason')}"
    fitting = (name for name in asked if name in replies.answers and name not in reasons)
    skipping = [name for name in fitting if replies.answers[name].get("skips_rows") is True]
    if skipping and on_skipped_rows is not None:
        on_skipped_rows(skipping)
    return {name: reasons[name] for name in devices if name in reasons}


def find_devices_without_mount(
    wire: BrokerConnection, mount: str, devices: Sequence[str]
) -> list[str]:
    """Return the devices that do not announce a mount, waiting briefly in case it is new.

    A child site counts as having it.
    """
    lacking = dict.fromkeys(devices)
    deadline = time.monotonic() + _ANNOUNCE_S
    wire.subscribe(PRESENCE.filter, retained=False)
    cards = list_retained(wire, PRESENCE, Presence)
    while True:
        for card in cards:
            if mount in card.mounts or SITE_PROGRAM in card.programs:
                lacking.pop(card.proplet_id, None)
        remaining_s = deadline - time.monotonic()
        if not lacking or remaining_s <= 0 or (received := wire.next(remaining_s)) is None:
            break
        update = decode_received(PRESENCE, received, Presence)
        cards = [update] if update else []
    wire.unsubscribe(PRESENCE.filter)
    return [*lacking]


def sum_column_statistics(
    wire: BrokerConnection,
    mount: str,
    devices: Sequence[str],
    timeout_s: float,
    schema: str,
    at_least: int,
) -> str:
    """Add the devices' column statistics in a secure sum, and return the total as text.

    Raises:
        RoostError: If the sum fails.
        WaitTimeoutError: If no sum server answers.
    """
    task = {
        "image": " ".join(training_images()),
        "args": ("moments",),
        "env": _environment(mount, timeout_s),
        "inputs": (TaskInput(name=SCHEMA_INPUT, text=schema),),
        "mounts": (f"{mount}?",),
    }
    return sum_output(wire, task, "moments", devices, timeout_s, at_least, "the column statistics")


def sum_output(
    wire: BrokerConnection,
    task: Mapping[str, Any],
    file: str,
    devices: Sequence[str],
    timeout_s: float,
    at_least: int,
    subject: str,
) -> str:
    """Run a task on devices, and return the secure sum of one output file as text.

    `task` has the request's other fields. `subject` names the values in errors, in the plural.

    Raises:
        RoostError: If the sum fails.
        WaitTimeoutError: If no sum server answers.
    """
    name = generate_id("table")
    topic, state_topic = f"outputs/{SUM_SERVER}/{name}", SUM_STATE.format(sum_id=name)
    output = TaskOutput(file=file, topic=topic, sum=PrivateSum(at_least=at_least))
    request = TaskRequest(
        task_id=name, proplets=tuple(devices), deadline_s=timeout_s, outputs=(output,), **task
    )
    wire.subscribe(topic, state_topic)
    wire.publish(LAUNCH.template, request)
    try:
        while True:
            received = wire.await_message(
                lambda message: message.topic in (topic, state_topic) and bool(message.payload),
                timeout_s + _UNMASK_S,
                f"{subject} were not summed; is the sum server running?",
            )
            if received.topic == topic:
                return wire.resolve_payload(received, timeout_s).decode("ascii", "replace")
            state = decode_received(SUM_STATE, received, SumState)
            if state is not None and state.state is SumStatus.FAILED:
                raise RoostError(f"the secure sum of {subject} failed: {state.message}")
            if state is not None and state.state is SumStatus.ADDED:  # The broker lost the total.
                wire.publish(SUM_RESEND.format(sum_id=name), b"")
    finally:
        wire.unsubscribe(topic, state_topic)
