"""A bare command name as the IMAGE of a task: `date` for `program:date`."""

import re
from pathlib import Path
from typing import Any

from roost.cli.options import CommandContext
from roost.client.errors import RoostError
from roost.client.state.queries import list_labeled_presences
from roost.protocol.task.runtimes import PROGRAM_SCHEME


def resolve_command_name(call: CommandContext, options: dict[str, Any]) -> dict[str, Any]:
    """Return a task's options, with `program:` before an image that names a device's program.

    References and local files are unchanged. So is an unknown name, which validation rejects.
    """
    name = options["image"]
    if not re.fullmatch(r"[\w-]{1,128}", name or "") or Path(name).exists():
        return options
    try:
        with call.connect() as connection:
            devices = list_labeled_presences(connection)
    except RoostError:  # Validation explains the explicit spelling, which needs no lookup.
        return options
    if not any(name in device.programs for device in devices):
        return options
    call.out.note(f"using {PROGRAM_SCHEME}{name}")
    if options["args"]:
        call.out.warn(
            "arguments are not appended to the command that the owner allowed; it can "
            "read them from the file that ROOST_TASK points to"
        )
    return {**options, "image": PROGRAM_SCHEME + name}
