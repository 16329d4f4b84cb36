"""The tasks that the proplet gives to this process: one, or several if the process stays loaded.

The first one is in the environment, each further one is a line on an inherited socket
(``ROOST_CONTROL``). Without ``ROOST_TASK`` the script runs alone and there is no task.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from roost.train.errors import Misused
from roost.train.privacy import NAME, Privacy
from roost.train.steps import Steps


@dataclass(frozen=True)
class Task:
    """One task.

    Attributes:
        args: Its arguments.
        env: Its variables, as the workload binding names them.
        inputs: Folder with the base model.
        outputs: Folder for the update.
        data: Folder with the device's private data, a folder for each mount.
        checkpoint: Folder that outlives a kill, if the device has one for this task.
    """

    args: tuple[str, ...]
    env: Mapping[str, str]
    inputs: Path
    outputs: Path
    data: Path | None = None
    checkpoint: Path | None = None

    @classmethod
    def read(
        cls, file: str, inputs: str, outputs: str, data: str | None, checkpoint: str | None = None
    ) -> Task:
        """Read the file that describes a task."""
        told = json.loads(Path(file).read_text(encoding="utf-8"))
        return cls(
            tuple(told.get("args") or ()),
            dict(told.get("env") or {}),
            Path(inputs),
            Path(outputs),
            Path(data) if data else None,
            Path(checkpoint) if checkpoint else None,
        )

    @property
    def base(self) -> Path | None:
        """The file with the base model; None if the task is to make the first one.

        Raises:
            Misused: a private round has not brought it under its own name.
        """
        file = self.inputs / ("model" if self.privacy is None else "private_model")
        if file.exists():
            return file
        if self.privacy is not None and not self.wants_first:
            raise Misused(
                "the manager's federated-learning.toml is of an earlier release: copy today's "
                "there, then `roost workload reload`"
            )
        return None

    @property
    def wants_first(self) -> bool:
        """Whether it is no round, and wants version 0 of a model."""
        return "ROUND_ID" not in self.env

    @cached_property
    def privacy(self) -> Privacy | None:
        """How the round wants its noise; None: it is a plain one."""
        return Privacy.of(self.settings[NAME]) if NAME in self.settings else None

    @cached_property
    def steps(self) -> Steps:
        """The steps that the round gives to this device, if it gives any."""
        return Steps(self.env)

    @property
    def is_asked(self) -> bool:
        """Whether the device only wants to know what learning would cost, and gives no data."""
        learns = "MODEL_URI" in self.env or NAME in self.settings
        return learns and self.env.get("ROOST_COST") == "ask"

    @property
    def version(self) -> int:
        """The number of the model's version that it begins with; 0 if there is none yet."""
        number = self.env.get("MODEL_URI", "").rpartition("_v")[2]
        return int(number) if number.isdecimal() else 0

    @property
    def measures(self) -> bool:
        """Whether it wants a model measured, and nothing trained."""
        return self.args[:1] == ("evaluate",)

    @property
    def has_test_set(self) -> bool:
        """Whether it wants that on all data of this device."""
        return self.args == ("evaluate", "all")

    @cached_property
    def settings(self) -> Mapping[str, Any]:
        """The round's hyperparameters."""
        found = json.loads(self.env.get("HYPERPARAMS") or "{}")
        if not isinstance(found, dict):
            raise Misused(f"the round's hyperparameters are not an object: {found!r:.80}")
        return found


@dataclass
class Tasks:
    """Takes one task after another.

    Args:
        environ: The environment of this process.
    """

    environ: Mapping[str, str]
    _first: Task | None = field(default=None, init=False)
    _control: Control | None = field(default=None, init=False)

    @property
    def are_given(self) -> bool:
        """Whether a proplet runs this script."""
        return "ROOST_TASK" in self.environ

    def first(self) -> Task:
        """Return the task that this process was started for."""
        if self._first is None:
            told = self.environ
            self._first = Task.read(
                told["ROOST_TASK"],
                told["ROOST_IN"],
                told["ROOST_OUT"],
                told.get("ROOST_DATA"),
                told.get("ROOST_CHECKPOINT"),
            )
        return self._first

    def next(self) -> Task | None:
        """Say that the present task is done, and wait for another one.

        Returns:
            None if there is none, and the process shall end.
        """
        if self._control is None:
            if "ROOST_CONTROL" not in self.environ:
                return None
            self._control = Control(int(self.environ["ROOST_CONTROL"]))
        told = self._control.next()
        if told is None:
            return None
        return Task.read(
            told["task"], told["in"], told["out"], told.get("data"), told.get("checkpoint")
        )


class Control:
    """The socket on which a program that stays loaded is given its tasks.

    Args:
        descriptor: Its number; processes that the program starts do not inherit it.
    """

    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)  # noqa: FBT003 - it has no keyword
        self._connection = socket.socket(fileno=descriptor)
        self._lines = self._connection.makefile("rb")

    def pass_on(self) -> None:
        """Let the program that replaces this one in its process have the socket."""
        os.set_inheritable(self._connection.fileno(), True)  # noqa: FBT003 - as above

    def next(self, meanwhile: Callable[[], None] | None = None) -> dict[str, str] | None:
        """Say that the present task is done, and wait for the paths of another one.

        Args:
            meanwhile: Called while nobody waits for this process.

        Returns:
            ``task``, ``in``, ``out``, ``data``, ``checkpoint``; None if there is no further task.
        """
        try:
            self._connection.sendall(b'{"done": true}\n')
            if meanwhile is not None:
                meanwhile()
            line = self._lines.readline()
        except (BrokenPipeError, ConnectionResetError):
            return None
        return dict(json.loads(line)) if line.endswith(b"\n") else None
