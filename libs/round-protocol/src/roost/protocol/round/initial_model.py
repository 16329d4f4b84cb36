"""The request that runs a training program to create version 0, and its errors (MODEL-088)."""

import re
from collections.abc import Container, Mapping, Sequence
from typing import Any

from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.topics import MODEL
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.stderr_summary import clean_stderr, find_error_line

MAX_CREATION_ATTEMPTS = 5
_TRANSFER_DEADLINE_S = 86_400.0
"""How long the device keeps serving its model if the requester never discards it."""
_POLICY_ADVICE = ". If the owner's data policy does not let the initial model leave the device"
_LIBRARY_PREFIX = "roost.train: "
_SUBMISSION_HINT = (
    "a Python script submits its model with `import roost.train as fl` and `with fl.round(model, "
    "samples=n):` around its training loop"
)


def find_program(images: str) -> str | None:
    """Return the first program among a request's images, or None if it has only guests."""
    return next((image for image in images.split(" ") if image.startswith(PROGRAM_SCHEME)), None)


def rank_creators(capable: Sequence[str], guarded: Container[str]) -> list[str]:
    """Return the `capable` devices in the order in which they try to create a model.

    The data policy of a `guarded` device may withhold the model, so the others are preferred.
    """
    return sorted(capable, key=guarded.__contains__)


def find_creation_problem(
    task: TaskState, name: str, output_problem: str | None, failure: str | None = None
) -> str | None:
    """Return why an ended task produced no model, or None if it may have produced one.

    The first line gives the cause, and further lines may quote the program's standard error.

    Args:
        task: The task's final state.
        name: The model's name.
        output_problem: The error from parsing the task's output, or None.
        failure: The description of a failed task. None uses the task's own message.
    """
    if task.reason == FailureReason.DATA_REFUSED:
        return explain_policy_refusal(name, task.message)
    if task.state is not TaskStatus.SUCCEEDED:
        return failure or task.message or task.reason or task.state.value
    return output_problem and explain_missing_model(task.stderr_tail or "", output_problem)


def may_succeed_elsewhere(task: TaskState) -> bool:
    """Return whether another device should try after a task has produced no model.

    A time limit or a cancellation is the user's decision, and applies to every device.
    """
    has_run = task.state in (TaskStatus.SUCCEEDED, TaskStatus.FAILED)
    return has_run and task.reason != FailureReason.TIME_LIMIT


def explain_next_creator(failed: str, problem: str, device: str) -> str:
    """Return the notice that another device creates the model."""
    cause = problem.partition(_POLICY_ADVICE)[0]  # It applies only once every device has refused.
    return f"{device} tries to create the initial model, since {failed} failed: {cause}"


def with_earlier_creators(message: str, devices: Sequence[str]) -> str:
    """Add the devices that failed earlier, if any, to the first line of the last one's error."""
    first, separator, rest = message.partition("\n")
    earlier = f" (it also failed on {', '.join(devices)})" if devices else ""
    return f"{first}{earlier}{separator}{rest}"


def build_creation_request(
    order_id: str,
    proplets: Sequence[str],
    image: str,
    name: str,
    hyperparams: Mapping[str, Any],
    timeout_s: float,
) -> dict[str, Any]:
    """Return the fields that `workloads/first-model.toml` reads, without DP-SGD settings."""
    return {
        "order_id": order_id,
        "participants": list(proplets),
        "image": image,
        "model_uri": MODEL.format(name=name, version=0),
        "hyperparams": {key: value for key, value in hyperparams.items() if key != DP_SGD},
        "timeout_s": timeout_s,
        "deadline_s": max(timeout_s, _TRANSFER_DEADLINE_S),
        "on_demand": True,
    }


def explain_policy_refusal(name: str, refusal: str | None) -> str:
    """Explain what to do when a device's data policy refuses the task that creates a model.

    Args:
        name: The model's name.
        refusal: The device's own message, whose first clause names the cause. The rest is advice
            for a task's author, which does not apply to this task.
    """
    cause = re.split(r"[.;](?: |$)", refusal or "it refused the task", maxsplit=1)[0]
    return (
        f"{cause}{_POLICY_ADVICE}, save the "
        "untrained model as a safetensors file (in PyTorch: `safetensors.torch.save_file("
        f"model.state_dict(), 'first.safetensors')`), run `roost model push first.safetensors "
        f"--model {name}`, then try again. `roost data policy` on the device shows which programs "
        "may read the data"
    )


def explain_missing_model(stderr_tail: str, problem: str) -> str:
    """Explain why a program exited successfully without a model; often it never submitted one.

    Args:
        stderr_tail: The program's standard error, where `roost.train` reports a missing submission.
        problem: The error from parsing what arrived instead, which may be its standard output.
    """
    error_line = find_error_line(stderr_tail)
    if error_line.startswith(_LIBRARY_PREFIX):
        return error_line.removeprefix(_LIBRARY_PREFIX)
    stderr = clean_stderr(stderr_tail)
    return (
        f"it exited successfully, but its output is not a model ({problem}); "
        f"{_SUBMISSION_HINT}\n{stderr}"
    ).strip()
