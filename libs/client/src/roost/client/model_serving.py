"""Model serving: the request for a service that follows a model's production alias."""

from collections.abc import Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.model_download import fetch_header
from roost.client.models import check_model_name, find_version
from roost.client.mqtt.connection import BrokerConnection, await_state, list_retained
from roost.client.projects.packing import Project, names_folder
from roost.client.requests.defaults import default_image
from roost.client.rounds import RESPONSE_TIMEOUT_S
from roost.client.state.queries import model_index
from roost.client.state.service_faults import Notify
from roost.datasets import ModelInput
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.topics import PRODUCTION_MODEL
from roost.protocol.task.request import MAX_DEADLINE_S, LineFormat, Restart
from roost.protocol.task.services.rolling_update import UpdateState
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.stream_topics import LOCAL_PREFIX
from roost.protocol.task.topics import STATE

THEN_AT_ONCE: Final = 10
"""The default number of devices that switch versions concurrently after the canary."""
_MAX_ID_LENGTH: Final = 64
_LINES: Final = LineFormat.JSON_BASE64.value
"""The only format that keeps a message's topic and drops no payload."""


def serving_request(
    wire: BrokerConnection,
    name: str,
    program: str | Path | Project | None,
    *,
    read: str | Sequence[str],
    publish: str | None,
    fields: Mapping[str, Any],
    note: Notify,
) -> dict[str, Any]:
    """Return the fields of the task request that starts or updates a model's service.

    See `Models.serve` for the arguments.

    Raises:
        NotFound: If there is no such model.
        UsageError: If the model needs a program, but none is given.
    """
    check_model_name(name)
    latest, index = find_version(wire, name, "latest"), model_index(wire)
    production = index.models[name].production if index else None
    if program is None:
        _check_guest_can_serve(wire, name, production or latest, note)
    elif not isinstance(program, Project) and (isinstance(program, Path) or names_folder(program)):
        program = Project(program)
    model = {"name": "model", "topic": PRODUCTION_MODEL.format(name=name), "follow": True}
    if production is None:
        model["if_missing"] = (
            f"waiting for a version of {name} to be promoted; run `roost model promote "
            f"{name}@VERSION`"
        )
        note(
            f"{name} has no version in production yet; the service starts after the first "
            "promotion, such as by `roost model promote`"
        )
    topics = [read] if isinstance(read, str) else [*read]
    return {
        "task_id": _service_id(name),
        "args": ["serve", _LINES] if program is None else [],
        "proplets": None if fields.get("proplet") else "all",
        "deadline_s": MAX_DEADLINE_S,
        "limits": {"auto": True},
        "update": {"then_at_once": THEN_AT_ONCE},
        **fields,
        "image": program or default_image(),
        "restart": Restart.ALWAYS.value,
        "env": {**fields.get("env", {}), "MODEL_NAME": name},
        "inputs": [model, *fields.get("inputs", ())],
        "stream": {
            "topics": topics or [f"{LOCAL_PREFIX}{name}/readings"],
            "to": publish or f"{LOCAL_PREFIX}{name}/predictions",
            "lines": _LINES,
            **fields.get("stream", {}),
        },
    }


def check_deployment(
    connection: BrokerConnection, task_id: str, note: Notify, timeout_s: float, flags: str = ""
) -> None:
    """Pass the manager's reasons for devices that cannot run a service to `note`.

    `flags` is appended to the commands that an error suggests.

    Raises:
        RoostError: If no selected device can run the service.
        WaitTimeoutError: If the manager does not select its devices in time.
    """
    connection.subscribe(STATE.format(task_id=task_id))
    service = await_state(
        connection,
        STATE,
        TaskState,
        lambda state: state.deployment is not None or state.state.final,
        timeout_s,
        f"{task_id} is not deployed; see `roost task show {task_id}{flags}`",
    )
    if (counts := service.deployment) is None:
        raise RoostError(f"cannot run {task_id}: {service.message or service.state}")
    if service.message:
        NoticeReporter.of(note).warn(service.message)
    if not counts.failed:
        return
    for task in list_retained(connection, STATE, TaskState):
        if task.group == task_id and task.state is TaskStatus.FAILED:
            note(f"{task.proplet}: {task.message or task.reason}")
    is_updating = service.update is not None and service.update.state is UpdateState.UPDATING
    if counts.failed == counts.desired and not is_updating:
        raise RoostError(
            f"no selected device can run {task_id}; the manager retries until you run "
            f"`roost task stop {task_id}{flags}`"
        )


def _service_id(name: str) -> str:
    task_id, suffix = f"serve-{name}", sha256(name.encode()).hexdigest()[:8]
    fits = len(task_id) <= _MAX_ID_LENGTH
    return task_id if fits else task_id[: _MAX_ID_LENGTH - len(suffix)] + suffix


def _check_guest_can_serve(
    wire: BrokerConnection, name: str, version: ModelVersion, note: Notify
) -> None:
    if version.form == "json":
        return
    metadata = fetch_header(wire, version, RESPONSE_TIMEOUT_S).metadata
    fix = f"a project that calls `fl.serve`: `roost model serve {name} FOLDER`"
    model_type = find_model_type(metadata.get("architecture"))
    if not model_type.is_built_in:
        raise UsageError(f"only its script defines the network of {name}; serve it with {fix}")
    kind = ModelInput.from_metadata(metadata).kind if model_type.takes_samples else None
    if kind == "text":
        raise UsageError(f"the built-in guest cannot tokenize text; serve {name} with {fix}")
    if kind == "image":
        note(f"the service takes pixels from 0 to 1 as `numbers`. For image files, use {fix}")
