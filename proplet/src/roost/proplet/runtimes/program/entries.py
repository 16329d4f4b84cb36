"""Parsing of the owner's programs file from TOML to frozen entries, with line numbers in errors."""

import json
import re
import sys
from typing import Annotated, Final, Self

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    StringConstraints,
    ValidationError,
    model_validator,
)
from roost.chassis.toml import TomlInvalid, line_of, read_toml
from roost.protocol.task.fields import EnvName
from roost.wire.ids import Id
from roost.wire.message import complaint

NAME: Final = "programs.toml"
GPU: Final = "gpu"
DEFAULT_MEMORY_MB: Final = 4096
LOOK_S: Final = 1.0
"""The interval between checks for changes to the file."""

# An absolute path. On Windows it may also start with C:\ or \\server.
_TOP: Final = r"^(/|[A-Za-z]:[/\\]|\\\\)" if sys.platform == "win32" else r"^/"

Text = Annotated[str, StringConstraints(min_length=1, max_length=4096, pattern=r"^[^\x00]*$")]
Value = Annotated[str, StringConstraints(max_length=4096, pattern=r"^[^\x00]*$")]
Folder = Annotated[
    str, StringConstraints(min_length=1, max_length=4096, pattern=rf"{_TOP}[^\x00]*$")
]
Device = Annotated[str, StringConstraints(max_length=256, pattern=r"^(gpu|/dev/[^\x00]+)$")]


class EntriesInvalid(ValueError):  # noqa: N818 - names what cannot be read
    """The programs file is invalid. The message gives the file and line of each error."""


class Entry(BaseModel):
    """An owner-approved program: its command, permissions and limits."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)

    command: tuple[Text, ...] = Field(
        min_length=1, max_length=1024, description="the command: a program's path, then its words"
    )
    folder: Folder = Field(description="the folder that it runs in")
    env: dict[EnvName, Value] = Field(
        default_factory=dict, max_length=256, description="variables beside those that Roost sets"
    )
    mounts: tuple[Id, ...] | None = Field(
        default=None,
        description="the data mounts that it reads, always; absent: those that a task names",
    )
    read: tuple[Folder, ...] = Field(default=(), description="more files and folders it reads")
    write: tuple[Folder, ...] = Field(default=(), description="files and folders it changes")
    overlay: tuple[Folder, ...] = Field(
        default=(),
        description="folders that it changes for its device alone: what is in them stays as it is",
    )
    devices: tuple[Device, ...] = Field(
        default=(), description="devices that it uses: gpu for all GPUs, or paths below /dev"
    )
    network: bool = Field(default=False, description="whether it reaches the network")
    memory_mb: int = Field(
        default=DEFAULT_MEMORY_MB, ge=1, le=2**30, description="memory of all its processes, in MiB"
    )
    wall_s: float | None = Field(
        default=None, gt=0, allow_inf_nan=False, description="seconds for each task, at most"
    )
    user: Text | None = Field(
        default=None,
        description="whom it runs as, if the proplet is root; absent: a user of its own",
    )
    stay: bool = Field(default=False, description="whether it stays loaded between two tasks")
    script: bool = Field(
        default=False,
        description="whether each task brings the script that the command runs, signed by the site",
    )
    unconfined: bool = Field(
        default=False,
        description="whether it runs as by hand: with the variables of the shell that started the "
        "proplet, and no sandbox",
    )

    @model_validator(mode="after")
    def _absolute(self) -> Self:
        if not re.match(_TOP, self.command[0]):
            raise ValueError(f"'{self.command[0]}' is not an absolute path")
        if self.script and self.stay:
            raise ValueError(
                "what runs a script for each task cannot stay loaded: leave out `stay`"
            )
        return self


def read_entries(file: str, content: bytes) -> dict[str, Entry]:
    """Parse a programs file.

    Args:
        file: The file's name, for error messages.
        content: The file's content.

    Returns:
        The entries by name, in file order.

    Raises:
        EntriesInvalid: If the file has errors. The message lists all of them.
    """
    try:
        document, lines = read_toml(content)
    except TomlInvalid as error:
        raise EntriesInvalid(f"{file}:{error.line}: {error.text}") from None
    try:
        # Go through JSON, because strict mode accepts lists as tuples only there.
        return _File.model_validate_json(json.dumps(document, default=str)).program
    except ValidationError as error:
        problems = []
        for detail in error.errors(include_url=False, include_input=False):
            path = tuple(part for part in detail["loc"] if part != "[key]")
            name = ".".join(map(str, path))
            problems.append(f"{file}:{line_of(lines, path)}: {name}: {_plain(complaint(detail))}")
        raise EntriesInvalid("; ".join(problems)) from None


class _File(BaseModel):
    model_config = ConfigDict(extra="forbid", strict=True)

    program: dict[Id, Entry] = Field(default_factory=dict, max_length=1024)


def _plain(message: str) -> str:
    """Reword pydantic's message about an unknown key for the person who edits the file."""
    return "there is no such setting" if message == "Extra inputs are not permitted" else message
