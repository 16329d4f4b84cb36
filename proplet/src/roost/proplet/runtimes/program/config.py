"""Parsing of the owner's programs file from TOML to frozen entries, with line numbers in errors."""

import json
import re
import sys
from typing import Annotated, Any, Final, Self

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    StringConstraints,
    ValidationError,
    model_validator,
)
from roost.chassis.secret_arguments import HIDDEN, has_secret, hide_secret
from roost.chassis.toml import InvalidTomlError, find_line, read_toml
from roost.protocol.task.field_types import EnvName
from roost.wire.ids import Id
from roost.wire.message import format_pydantic_error
from roost.wire.spelling import spelling_hint

GPU: Final = "gpu"
POLL_S: Final = 1.0
"""The interval between checks for changes to the file."""

# An absolute path. On Windows it may also start with C:\ or \\server.
_ABSOLUTE_PREFIX: Final = r"^(/|[A-Za-z]:[/\\]|\\\\)" if sys.platform == "win32" else r"^/"

Text = Annotated[str, StringConstraints(min_length=1, max_length=4096, pattern=r"^[^\x00]*$")]
Value = Annotated[str, StringConstraints(max_length=4096, pattern=r"^[^\x00]*$")]
Folder = Annotated[
    str, StringConstraints(min_length=1, max_length=4096, pattern=rf"{_ABSOLUTE_PREFIX}[^\x00]*$")
]
Device = Annotated[str, StringConstraints(max_length=256, pattern=r"^(gpu|/dev/[^\x00]+)$")]


class InvalidProgramsFileError(ValueError):
    """The programs file is invalid. The message gives the file and line of each error."""


class ProgramEntry(BaseModel):
    """An owner-approved program: its command, permissions and limits."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)

    command: tuple[Text, ...] = Field(
        min_length=1, max_length=1024, description="executable's absolute path and its arguments"
    )
    folder: Folder = Field(description="working directory")
    env: dict[EnvName, Value] = Field(
        default_factory=dict, max_length=256, description="additional environment variables"
    )
    mounts: tuple[Id, ...] | None = Field(
        default=None,
        description="datasets that it always gets; default: those that the task requests",
    )
    read: tuple[Folder, ...] = Field(default=(), description="additional paths that it may read")
    write: tuple[Folder, ...] = Field(default=(), description="paths that it may write to")
    overlay: tuple[Folder, ...] = Field(
        default=(),
        description="copy-on-write directories: changes are private to this proplet, and the "
        "originals are not modified",
    )
    devices: tuple[Device, ...] = Field(
        default=(), description="devices that it may use: gpu for all GPUs, or paths under /dev"
    )
    network: bool = Field(default=False, description="whether it has network access")
    memory_mb: int | None = Field(
        default=None,
        ge=1,
        le=2**30,
        description="total memory limit in MiB; default: the device's memory",
    )
    wall_s: float | None = Field(
        default=None, gt=0, allow_inf_nan=False, description="time limit per task, in seconds"
    )
    user: Text | None = Field(
        default=None, description="user to run as if the proplet is root; default: a dedicated user"
    )
    stay: bool = Field(default=False, description="whether its process stays loaded between tasks")
    script: bool = Field(
        default=False,
        description="whether the command runs a task-supplied script, signed by the site",
    )
    unconfined: bool = Field(
        default=False,
        description="whether it runs without a sandbox, in the environment of the shell that "
        "started the proplet",
    )

    @model_validator(mode="after")
    def _absolute(self) -> Self:
        if not re.match(_ABSOLUTE_PREFIX, self.command[0]):
            raise ValueError(f"'{self.command[0]}' is not an absolute path")
        if self.script and self.stay:
            raise ValueError(
                "a program that runs task-supplied scripts cannot stay loaded; remove `stay`"
            )
        return self

    def without_secrets(self) -> Self:
        """Return a copy for display, with passwords in its command and environment hidden."""
        env = {
            name: HIDDEN if has_secret(f"{name}={value}") else value
            for name, value in self.env.items()
        }
        command = tuple(map(hide_secret, self.command))
        return self.model_copy(update={"command": command, "env": env})

    def holds_secret(self) -> bool:
        """Return whether its command or environment contains a password."""
        variables = (f"{name}={value}" for name, value in self.env.items())
        return any(map(has_secret, (*self.command, *variables)))


class ProjectEntry(ProgramEntry):
    """An installed project. Its `folder` is its environment until a process unpacks the bundle."""

    project: Id = Field(description="name that all of the project's versions share")
    bundle: Folder = Field(description="path of its archive")
    datasets: tuple[Id, ...] = Field(default=(), description="datasets that its tasks may request")


def parse_programs_file(file: str, content: bytes) -> dict[str, ProgramEntry]:
    """Parse a programs file.

    Args:
        file: The file's name, for error messages.
        content: The file's content.

    Returns:
        The entries by name, in file order.

    Raises:
        InvalidProgramsFileError: If the file has errors. The message lists all of them.
    """
    try:
        document, lines = read_toml(content)
    except InvalidTomlError as error:
        raise InvalidProgramsFileError(f"{file}:{error.line}: {error.text}") from None
    try:
        # Go through JSON, because strict mode accepts lists as tuples only there.
        return _File.model_validate_json(json.dumps(document, default=str)).program
    except ValidationError as error:
        problems = []
        for detail in error.errors(include_url=False, include_input=False):
            path = tuple(part for part in detail["loc"] if part != "[key]")
            name = ".".join(map(str, path))
            problems.append(f"{file}:{find_line(lines, path)}: {name}: {_describe(detail)}")
        raise InvalidProgramsFileError("; ".join(problems)) from None


class _File(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True)

    program: dict[Id, ProgramEntry] = Field(default_factory=dict, max_length=1024)


def _describe(problem: Any) -> str:
    """Reword one of pydantic's errors for the person who edits the file."""
    if problem["type"] != "extra_forbidden":
        return format_pydantic_error(problem)
    *parents, name = problem["loc"]
    return "unknown setting" + spelling_hint(
        name, (ProgramEntry if parents else _File).model_fields
    )
