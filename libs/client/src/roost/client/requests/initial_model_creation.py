"""Creating version 0 of a model by running its training program on a device."""

import contextlib
import json
import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from roost.chassis.received_message import ReceivedMessage
from roost.checkpoints.model_file import map_file
from roost.client.errors import RoostError, UsageError, WaitTimeoutError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id
from roost.client.models import publish_initial_version
from roost.client.mqtt.connection import BrokerConnection, decode_received, list_retained
from roost.client.requests.partial_request import PartialRequest
from roost.client.scratch import scratch_directory
from roost.client.state.participant_failures import describe_hang, describe_task_failure
from roost.client.state.queries import can_run_image, model_index, online_proplets
from roost.client.state.service_faults import Notify, noop_notify
from roost.protocol.round.formats.model import Model, parse_model
from roost.protocol.round.initial_model import (
    MAX_CREATION_ATTEMPTS,
    build_creation_request,
    explain_next_creator,
    find_creation_problem,
    find_program,
    may_succeed_elsewhere,
    rank_creators,
    with_earlier_creators,
)
from roost.protocol.round.messages import MODEL_NAME_PATTERN, ModelVersion
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.preparation import INITIAL_MODEL_TIMEOUT_S
from roost.protocol.round.topics import INITIAL_MODEL, INITIAL_MODEL_START
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import CANCEL, DISCARD, PRESENCE, STATE
from roost.protocol.task.warnings import warnings_in
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.ids import derive_id
from roost.wire.refusal import RejectedError

_STALL_TIMEOUT_S = 120.0
_ALLOWED_WITHIN_S = 3.0
"""How long to wait for a newly allowed program; proplets reload their allowlist every second."""


class _DeviceFailedError(RoostError):
    """A failure to create a model that another device may not have."""

    def __init__(self, image: str, device: str | None, problem: str) -> None:
        super().__init__(f"{image} on {device} produced no model: {problem}")
        self.problem = problem.partition("\n")[0]


def ensure_program_model(
    wire: BrokerConnection, given: PartialRequest, tell: Notify | None = None
) -> None:
    """Create the model for a request that names an owner-approved program, unless it exists.

    The program runs on the first device that allows it, preferring one without a data policy
    that requires secure aggregation or noise. If it fails there, another device tries. `tell`
    receives the program's warnings.

    Raises:
        UsageError: If no online device can run the program.
        RoostError: If the program produces no model.
    """
    if (creators := find_model_creators(wire, given)) is None:
        return
    program, devices = creators
    reporter = NoticeReporter.of(tell, fallback=None)
    for index, device in enumerate(devices):
        try:
            create_initial_model(
                wire,
                given.model_uri,
                program,
                [device],
                hyperparams=given.hyperparams,
                timeout_s=given.timeout_s if given.has_timeout else INITIAL_MODEL_TIMEOUT_S,
                tell=partial(reporter.warn, devices=[device], code=NoticeCode.SCRIPT),
            )
        except _DeviceFailedError as error:
            if device == devices[-1]:
                raise RoostError(with_earlier_creators(str(error), devices[:index])) from error
            notice = explain_next_creator(device, error.problem, devices[index + 1])
            reporter.report_devices(notice, [device])
        else:
            return


def find_model_creators(
    wire: BrokerConnection, given: PartialRequest
) -> tuple[str, list[str]] | None:
    """Return the program that creates a request's model, and the devices to try, in order.

    Returns:
        None if no model must be created.

    Raises:
        UsageError: If no online device can run the program.
    """
    image, name = given.task_wasm_image, given.model_uri
    program = find_program(image)
    if program is None:
        return None
    check_model_name(name, program)
    capable = _capable_proplets(wire, program)
    proplets = given.participants or online_proplets(wire, draining=False, image=image)
    if not proplets:
        raise UsageError(f"no online proplet can run {image}. {_allow_hint(program)}")
    index = model_index(wire)
    model_exists = index is not None and name in index.models
    if name and "/" not in name and not model_exists:
        guarded = _devices_with_policy(wire, dataset_name(given))
        devices = rank_creators([proplet for proplet in proplets if proplet in capable], guarded)
        if not devices:
            raise UsageError(
                f"there is no model {name!r}, and no online participant can run {program} to "
                f"create it. {_allow_hint(program)}"
            )
        return program, devices[:MAX_CREATION_ATTEMPTS]
    return None


def check_model_name(name: str, program: str) -> None:
    """Raise `UsageError` if a program's model cannot have this name."""
    if name and "/" not in name and not re.fullmatch(MODEL_NAME_PATTERN, name):
        raise UsageError(
            f"{name!r} is not a valid name for the model of {program}: choose one of up to 32 "
            "letters, digits and dashes with --model (in Python, `model`)"
        )


def _devices_with_policy(wire: BrokerConnection, mount: str) -> set[str]:
    """Return the devices whose owners release the request's data only in sums or with noise."""
    presences = list_retained(wire, PRESENCE, Presence)
    return {
        presence.proplet_id
        for presence in presences
        if mount in {*presence.sums_of, *presence.budgets}
    }


def _capable_proplets(wire: BrokerConnection, program: str) -> list[str]:
    """Return the proplets that may run a program, waiting briefly in case it was just allowed."""
    if capable := online_proplets(wire, draining=False, image=program):
        return capable
    wire.subscribe(PRESENCE.filter)
    try:
        wire.await_message(
            lambda received: can_run_image(decode_received(PRESENCE, received, Presence), program),
            _ALLOWED_WITHIN_S,
            f"no proplet is allowed to run {program}",
        )
    except WaitTimeoutError:
        return []
    finally:
        wire.unsubscribe(PRESENCE.filter)
    return online_proplets(wire, draining=False, image=program)


def _allow_hint(program: str) -> str:
    name = program.removeprefix(PROGRAM_SCHEME)
    return f"A device's owner can allow it with `roost program allow {name} -- COMMAND`"


def create_initial_model(
    wire: BrokerConnection,
    name: str,
    image: str,
    proplets: Sequence[str],
    *,
    hyperparams: Mapping[str, Any],
    timeout_s: float,
    tell: Notify = noop_notify,
) -> ModelVersion:
    """Run a program to create its model, and publish the result as version 0.

    Args:
        wire: The broker connection.
        name: The model's name.
        image: The program, such as `program:digits`.
        proplets: The devices to run it on. Only the first one's model is used, but a program that
            stays loaded is then warm on all of them.
        hyperparams: The hyperparameters of the later rounds. DP-SGD settings are removed.
        timeout_s: How long to wait for the program. Transfers continue while they advance.
        tell: Receives the program's warnings.

    Raises:
        RoostError: If the program fails. The message includes its last output.
        WaitTimeoutError: If no model arrives in time.
    """
    order_id = generate_id("first")
    request = build_creation_request(order_id, proplets, image, name, hyperparams, timeout_s)
    result_topic = INITIAL_MODEL.format(order_id=order_id, proplet_id=proplets[0])
    task_ids = [derive_id(order_id, proplet) for proplet in proplets]
    tasks: dict[str, TaskState] = {}
    outputs: list[ReceivedMessage] = []

    def is_over(received: ReceivedMessage) -> bool:
        if received.topic == result_topic:
            outputs.append(received)
        elif (task := decode_received(STATE, received, TaskState)) and task.task_id in task_ids:
            tasks[task.task_id] = task
            if task.state.final:
                _require_model(task, image, name, None)
        ended = [task for task in tasks.values() if task.state.final]
        return bool(outputs) and len(ended) == len(task_ids)

    topics = [result_topic, *(STATE.format(task_id=task_id) for task_id in task_ids)]
    release_topic = CANCEL
    wire.subscribe(*topics)
    try:
        wire.publish(INITIAL_MODEL_START.template, json.dumps(request).encode())
        try:
            wire.await_message(is_over, timeout_s, f"{image} produced no model")
        except WaitTimeoutError as error:
            running = (task for task in tasks.values() if not task.state.final)
            last = next(filter(None, map(describe_hang, running)), None)
            progress = f". {last}" if last else "; `roost task list` shows its progress"
            raise WaitTimeoutError(f"{error}{progress}", **error.details) from error
        finally:
            wire.unsubscribe(*topics)
        release_topic = DISCARD
        for text in (text for task in tasks.values() for text in warnings_in(task.progress)):
            tell(text)
        model = _download_model(wire, outputs[-1], f"initial model from {proplets[0]}")
    except RejectedError as error:
        if release_topic is DISCARD:
            _require_model(tasks[task_ids[0]], image, name, str(error))
        raise
    finally:
        with contextlib.suppress(RoostError):  # The tasks' deadline has the same effect.
            for task_id in task_ids:
                wire.publish(release_topic.format(task_id=task_id), b"")
    return publish_initial_version(wire, name, model, _STALL_TIMEOUT_S)


def _require_model(task: TaskState, image: str, name: str, output_problem: str | None) -> None:
    """Raise `RoostError` if a task has ended without a model; see `find_creation_problem`."""
    if problem := find_creation_problem(task, name, output_problem, describe_task_failure(task)):
        error = _DeviceFailedError(image, task.proplet, problem)
        raise error if may_succeed_elsewhere(task) else RoostError(str(error))


def _download_model(wire: BrokerConnection, output: ReceivedMessage, description: str) -> Model:
    """Return the model that a task's output contains or refers to, without reading it into memory.

    Raises:
        RejectedError: If the output is not a model with finite values.
    """
    if output.content_type != MANIFEST_CONTENT_TYPE:
        return parse_model(output.payload)
    with scratch_directory(Manifest.decode(output.payload).size, wire.scratch) as folder:
        wire.download(output, folder / "model", _STALL_TIMEOUT_S, description=description)
        return parse_model(map_file(folder / "model"))
