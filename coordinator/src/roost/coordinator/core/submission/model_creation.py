"""Creation of version 0: a device runs the program, and its output is published (EXP-062)."""

import json
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import DropOutgoing, PublishModel
from roost.coordinator.core.events import InitialModelFetched
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.model.versioning import STORED_BYTES_PER_S
from roost.coordinator.core.planning.device_readiness import is_available
from roost.coordinator.core.round.task_tracking import OWN_REQUEST
from roost.coordinator.core.submission.context import (
    CHECK_INTERVAL_S,
    MAX_NAMES_SHOWN,
    REQUEST_EXPIRY_S,
    TASK,
    SubmissionContext,
)
from roost.coordinator.core.submission.state import CREATION_PREFIX, FETCHING, ModelCreation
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
from roost.protocol.round.notices import MAX_TEXT_CHARS, DeviceFailure, Notice, NoticeCode
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.preparation import (
    INITIAL_MODEL_TIMEOUT_S,
    PreparationError,
    PreparationTimeoutError,
    WaitReason,
)
from roost.protocol.round.refusals import BLOB_UNAVAILABLE
from roost.protocol.round.timeouts import DEFAULT_DEADLINE_S, transfer_time_s
from roost.protocol.round.topics import INITIAL_MODEL_START, MODEL
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.runtimes import can_run_image
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import CANCEL, DISCARD, RESEND
from roost.protocol.task.warnings import warnings_in
from roost.wire.name_lists import abbreviate_names
from roost.wire.topic import Topic

OFFLINE_S: Final = 60.0
"""How long the device may be offline before another one takes over."""


def start(context: SubmissionContext, name: str, replaces: str | None = None) -> None:
    """Ask one of the devices for the model, preferring one whose data policy lets it out.

    Raises:
        PreparationError: If the program has failed on every device that could try, or none has
            been able to run it for a week.
    """
    program, failures, devices = _program(context), context.submission.failures, context.devices
    device = _next_creator(context, devices)
    if failures and (device is None or context.submission.attempts >= MAX_CREATION_ATTEMPTS):
        raise _fail(context, failures)
    if device is None:
        message = (
            f"waiting for a device that can create the initial model with {program}; "
            f"unavailable: {abbreviate_names(devices, MAX_NAMES_SHOWN)}"
        )
        context.wait(WaitReason.DEVICES, dict.fromkeys(devices, "offline"), message)
        since = context.submission.quorum_since or context.experiment.timing.started_at
        if context.fleet.is_complete and context.at > since + MAX_DEADLINE_S:
            raise PreparationTimeoutError(f"timed out after a week of {message}")
        return
    if failures:
        context.notify(explain_next_creator(failures[-1].device, failures[-1].text or "", device))
    creation = ModelCreation(
        context.derive_request_id(CREATION_PREFIX), device, name, context.at, replaces
    )
    context.update(creation=creation, attempts=context.submission.attempts + 1)
    message = f"waiting for the initial model from {device}"
    context.wait(WaitReason.INITIAL_MODEL, {device: "working"}, message, creation.task_id)
    _send(context, creation, None)


def _next_creator(context: SubmissionContext, devices: Iterable[str]) -> str | None:
    """Return the best available device that can run the program and has not failed, or None."""
    mount, program = dataset_name(context.request), _program(context)
    failed = {failure.device for failure in context.submission.failures}
    available = {
        device: context.fleet.proplets[device].capabilities
        for device in devices
        if device not in failed and is_available(context.changes, device)
    }
    capable = [
        device
        for device, info in available.items()
        if can_run_image(program, info.runtimes, info.programs)
    ]
    guarded = {
        device
        for device, info in available.items()
        if mount in (*info.min_sum_devices, *info.budgets)
    }
    return next(iter(rank_creators(capable, guarded)), None)


def advance(context: SubmissionContext, creation: ModelCreation) -> None:
    """Continue an attempt, and remove it from the submission once it has ended.

    Raises:
        PreparationError: If the attempt fails in a way that another device cannot fix.
    """
    task = _task(context, creation)
    if creation.name in context.index.models:
        if creation.replaces is not None:
            context.notify(
                f"the project's tensors no longer match {creation.replaces}, so it trains the new "
                f"model {creation.name}; after further edits, continue with --model {creation.name}"
            )
            _use_version(context, MODEL.format(name=creation.name, version=0))
        release(context, creation)
    elif context.changes.get(FETCHING, creation.order_id):
        return
    elif (
        _is_interrupted(context, creation, task)
        and context.submission.attempts < MAX_CREATION_ATTEMPTS
    ):
        release(context, creation)
    elif task and task.reason == FailureReason.DATA_REFUSED and creation.replaces is not None:
        _use_version(context, creation.replaces)  # Its shapes cannot be compared.
        release(context, creation)
    elif problem := _find_problem(context, creation, task):
        failures = (*context.submission.failures, _describe_failure(creation, task, problem))
        context.update(failures=failures)
        is_final = creation.digest is not None or context.submission.waiting.timed_out
        may_retry = not is_final and task is not None and may_succeed_elsewhere(task)
        if not may_retry or _next_creator(context, context.fleet.proplets) is None:
            raise _fail(context, failures)
        release(context, creation)
    elif context.at >= creation.resend_at:
        _send(context, creation, task)


def record_fetch(
    context: SubmissionContext, creation: ModelCreation, event: InitialModelFetched
) -> None:
    """Record the result of downloading the task's output."""
    if event.has_same_shapes and creation.replaces is not None:
        _use_version(context, creation.replaces)
        release(context, creation)
    elif event.digest is not None:
        context.update(
            creation=replace(
                creation, digest=event.digest, size=event.size, since=event.at, resend_at=0.0
            )
        )
    else:
        context.update(creation=replace(creation, problem=event.problem))


def release(context: SubmissionContext, creation: ModelCreation) -> None:
    """End an attempt, store its script's warnings, and free its task and files."""
    task = _task(context, creation)
    warnings = warnings_in(task.progress if task else None)
    notices = [Notice.of(NoticeCode.SCRIPT, text, [creation.device]) for text in warnings]
    context.experiment = add_notices(context.experiment, notices)
    if task is None or not task.state.final:
        send_task_request(context, CANCEL, creation.task_id)
    elif task.state is TaskStatus.SUCCEEDED:
        send_task_request(context, DISCARD, creation.task_id)
    context.changes.emit(DropOutgoing(creation.order_id))
    context.update(creation=None)


def send_task_request(context: SubmissionContext, topic: Topic, task_id: str) -> None:
    """Ask the manager to cancel a task, or to resend or discard its output."""
    context.changes.emit(
        Publish(topic.format(task_id=task_id), expiry_s=REQUEST_EXPIRY_S, properties=OWN_REQUEST)
    )


def _describe_failure(
    creation: ModelCreation, task: TaskState | None, problem: str
) -> DeviceFailure:
    return DeviceFailure(
        device=creation.device,
        round_id="",
        task_id=task.task_id if task else None,
        kind="failed",
        cause=(task.reason if task else None) or "no_model",
        text=problem[:MAX_TEXT_CHARS],
    )


def _fail(context: SubmissionContext, failures: tuple[DeviceFailure, ...]) -> PreparationError:
    """Record the devices' failures, and return the error that ends the experiment."""
    diagnostics = replace(context.experiment.diagnostics, device_failures=failures[::-1])
    context.experiment = replace(context.experiment, diagnostics=diagnostics)
    program, last = context.submission.waiting.project or _program(context), failures[-1]
    message = f"{program} on {last.device} produced no model: {last.text}"
    return PreparationError(with_earlier_creators(message, [f.device for f in failures[:-1]]))


def _use_version(context: SubmissionContext, topic: str) -> None:
    context.experiment = replace(context.experiment, model_uri=topic)
    context.preparation = context.preparation.model_copy(update={"base": "exact"})
    context.update(preparation=context.preparation)


def _task(context: SubmissionContext, creation: ModelCreation) -> TaskState | None:
    event = context.changes.get(TASK, creation.task_id)
    return None if event is None else event.task


def _program(context: SubmissionContext) -> str:
    images = context.request.task_wasm_image
    return find_program(images) or images.split(" ")[0]


def _timeout_s(context: SubmissionContext) -> float:
    """Return an attempt's time limit. A default one follows the task while it runs (ROUND-140)."""
    creation, request = context.submission.creation, context.request
    task = _task(context, creation) if creation else None
    if request.timeout_is_default and task is not None and not task.state.final:
        return request.deadline_s or DEFAULT_DEADLINE_S
    is_default = "timeout_s" in context.preparation.defaults
    return INITIAL_MODEL_TIMEOUT_S if is_default else context.request.timeout_s


def _is_overdue(context: SubmissionContext, creation: ModelCreation) -> bool:
    """Return whether an attempt has timed out. The coordinator's downtime does not count."""
    since: float = max(creation.since, context.changes.require(kinds.CONNECTION, "").connected_at)
    if context.request.timeout_is_default and (
        event := context.changes.get(TASK, creation.task_id)
    ):
        since = (
            max(since, event.at) if event.task.state.final else since
        )  # Its output gets time too.
    return context.at > since + _timeout_s(context) + transfer_time_s(creation.size)


def _is_interrupted(
    context: SubmissionContext, creation: ModelCreation, task: TaskState | None
) -> bool:
    """Return whether an attempt has lost its device or its output, so that another may succeed."""
    if creation.digest is not None:
        return _is_overdue(context, creation)
    info = context.fleet.proplets.get(creation.device)
    if info and info.unavailable_since and context.at > info.unavailable_since + OFFLINE_S:
        return True
    if task is None:
        return False
    if task.state is TaskStatus.SUCCEEDED:
        return _is_overdue(context, creation)
    return task.state is TaskStatus.EXPIRED or task.reason == FailureReason.LOST


def _find_problem(
    context: SubmissionContext, creation: ModelCreation, task: TaskState | None
) -> str | None:
    for refusal in context.index.refusals:
        if refusal.publish_id == creation.order_id and refusal.code != BLOB_UNAVAILABLE.code:
            return refusal.reason
    has_ended = task is not None and task.state.final and creation.digest is None
    if task and has_ended and (why := find_creation_problem(task, creation.name, creation.problem)):
        return why.partition("\n")[0]
    if not _is_overdue(context, creation):
        return None
    context.update_waiting(timed_out=True)
    return f"timed out after {_timeout_s(context):g} s; allow more with --round-time (`timeout_s`)"


def _send(context: SubmissionContext, creation: ModelCreation, task: TaskState | None) -> None:
    """Send the message that the attempt's current step depends on. Repeating it is safe."""
    if creation.digest is not None:
        context.changes.emit(
            PublishModel(
                creation.order_id,
                creation.name,
                0,
                None,
                creation.digest,
                binary=True,
                at=context.at,
                on_demand=bool(context.index.on_demand),
            )
        )
    elif task is None:
        request = context.request
        waits_s = request.deadline_s if request.timeout_is_default else None
        fields = build_creation_request(
            creation.order_id,
            [creation.device],
            _program(context),
            creation.name,
            request.hyperparams,
            waits_s or _timeout_s(context),
        )
        context.send(INITIAL_MODEL_START.template, json.dumps(fields).encode())
    elif task.state is TaskStatus.SUCCEEDED:
        send_task_request(context, RESEND, creation.task_id)
    else:
        return
    wait_s = CHECK_INTERVAL_S + creation.size / STORED_BYTES_PER_S
    context.update(creation=replace(creation, resend_at=context.at + wait_s))
