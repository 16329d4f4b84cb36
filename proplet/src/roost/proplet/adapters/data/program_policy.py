"""A program's side of the owner's policy: its refusals, and the task that partners must share."""

import json
from hashlib import sha256
from pathlib import Path

from roost.chassis.transfer.blobs import file_sha256
from roost.proplet.errors import ProgramRefusedError
from roost.proplet.guest import GuestOutcome
from roost.protocol.task.owner_policy import ID_VARIABLE, REFUSED_EXIT_CODE
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.stderr_summary import find_error_line


def raise_if_refused(ended: GuestOutcome) -> None:
    """Turn the exit code with which a program refuses a task into an error (GUEST-053).

    Raises:
        ProgramRefusedError: If the program exited with that code.
    """
    if ended.reason is FailureReason.EXIT_CODE and ended.exit_code == REFUSED_EXIT_CODE:
        message = find_error_line(ended.stderr_tail).removeprefix("error: ")
        raise ProgramRefusedError(message or "the program gave no reason")


def compute_task_digest(spec: TaskSpec, program: str, inputs: Path, proplet_id: str) -> str:
    """Return a digest of the parts of a task that partners must have in common (SUM-072).

    Args:
        spec: The task.
        program: The guest's SHA-256, or ``program:NAME``.
        inputs: The directory with the fetched inputs.
        proplet_id: This device's id, the only value that may differ between devices.
    """
    has_own_id = spec.env.get(ID_VARIABLE) == proplet_id
    task = {
        "program": program,
        "args": spec.args,
        "env": {**spec.env, ID_VARIABLE: None} if has_own_id else spec.env,
        "mounts": spec.mounts,
        "inputs": {item.name: file_sha256(inputs / item.name) for item in spec.inputs},
        "outputs": [output.file for output in spec.outputs],
    }
    if spec.has_guest_options:
        task["options"] = repr((spec.invoke, spec.writable_root))
    return sha256(json.dumps(task, sort_keys=True).encode()).hexdigest()
