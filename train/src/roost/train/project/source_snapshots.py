"""Stored copies of the sources with which a device started each experiment."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Self

import msgpack
from roost.train.tasks import Task
from roost.train.updates.local_tensors import local_tensors_folder

_MAX_EXPERIMENTS = 16


class Source(NamedTuple):
    """A module's name and the content of its file."""

    module: str
    content: bytes


@dataclass(frozen=True)
class SourceSnapshot:
    """The sources of one experiment on one device.

    Attributes:
        file: The snapshot's path.
        is_first_round: Whether the task starts the experiment. A snapshot that exists already is
            then from another server, which used the same experiment id.
    """

    file: Path
    is_first_round: bool

    @classmethod
    def for_task(cls, task: Task, environ: Mapping[str, str]) -> Self | None:
        """Return the snapshot of a task's experiment; None if the task belongs to none."""
        experiment, separator, number = task.env.get("ROUND_ID", "").partition(":")
        if not separator:
            return None
        folder = local_tensors_folder(environ) / task.env.get("PROPLET_ID", "device") / ".sources"
        name = hashlib.sha256(experiment.encode()).hexdigest()[:32]
        return cls(folder / name, is_first_round=number.lstrip("0") == "1")

    def read(self) -> dict[str, Source]:
        """Return the stored sources by path; empty if there are none."""
        if self.is_first_round:
            return {}
        try:
            stored = msgpack.unpackb(self.file.read_bytes(), unicode_errors="surrogateescape")
            self.file.touch()
            return {path: Source(*source) for path, source in stored.items()}
        except (OSError, ValueError):  # The coordinator warns if the code changes as a result.
            return {}

    def write(self, sources: Mapping[str, Source]) -> None:
        """Store sources by path, and delete the least recently used snapshots."""
        folder, partial = self.file.parent, self.file.with_suffix(".partial")
        folder.mkdir(parents=True, exist_ok=True)
        partial.write_bytes(msgpack.packb(dict(sources), unicode_errors="surrogateescape"))
        partial.replace(self.file)
        others = [file for file in folder.iterdir() if file != self.file]
        others.sort(key=lambda file: file.stat().st_mtime_ns, reverse=True)
        for file in others[_MAX_EXPERIMENTS - 1 :]:
            file.unlink(missing_ok=True)
