"""Writable layers: the files that a series of tasks keeps on a device (PROJ-040 ff.)."""

import hashlib
import re
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pydantic import BaseModel
from roost.chassis.files import write_atomic
from roost.chassis.logs import get_logger
from roost.proplet.device_resources import disk_available_mb
from roost.proplet.errors import PropletError
from roost.proplet.guest.state_files import total_bytes
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunRequest
from roost.protocol.task.owner_policy import POLICY_VARIABLE
from roost.protocol.task.privacy_budgets import COST_MODE_VARIABLE, DECLARE_MODE

LAYERS_DIR: Final = "layers"
BRANCH_VARIABLE: Final = "ROOST_BRANCH"
"""The task variable that names a separate layer within the task's series."""
SEPARATE_VARIABLE: Final = "ROOST_SEPARATE_FILES"
"""The process variable that confirms that a branch cannot see the files of other tasks."""
MAX_LAYERS: Final = 256
_SERIES: Final = re.compile(r"(.+(?=:\d{4})|[^:]+):\d+[.:].+")
_MB: Final = 1024 * 1024
_MODE_TRAVERSE: Final = 0o711


class LayerRecord(BaseModel):
    """The description of a layer, stored beside its folder.

    Attributes:
        program: The name of the project or program.
        series: The part of its tasks' ids that precedes their number.
        branch: The branch within the series; empty for the main one.
        instance: A random value, which changes if the layer is created again.
        first_task: The id of the first task that succeeded in it, or None.
        used_at: The Unix time at which its latest task started.
        size: Its size in bytes after that task.
        datasets: The mounts that its tasks read; None if an earlier release last used it.
    """

    program: str
    series: str
    branch: str = ""
    instance: str
    first_task: str | None = None
    used_at: float = 0.0
    size: int = 0
    datasets: tuple[str, ...] | None = None


@dataclass(frozen=True)
class Layer:
    """A layer's folder and description."""

    folder: Path
    record: LayerRecord

    @property
    def mounts_folder(self) -> Path:
        """The folder for its mount points, which is neither measured nor copied with its files."""
        return self.folder.with_suffix(".mounts")

    def save(self) -> None:
        """Store the description."""
        write_atomic(self.folder.with_suffix(".json"), self.record.model_dump_json().encode())

    def delete_files(self) -> None:
        """Delete the files. The description stays, so that a later task can report the loss."""
        remove_tree(deleted := self.folder.with_name("deleted"))
        with suppress(FileNotFoundError):
            remove_tree(self.folder.rename(deleted))
        remove_tree(self.mounts_folder)


def read_layers(root: Path) -> list[Layer]:
    """Return the layers in a folder, least recently used first, including deleted ones."""
    layers = filter(None, (_read_layer(file.with_suffix("")) for file in root.glob("*.json")))
    return sorted(layers, key=lambda layer: layer.record.used_at)


def _read_layer(folder: Path) -> Layer | None:
    with suppress(FileNotFoundError, ValueError):
        content = folder.with_suffix(".json").read_bytes()
        return Layer(folder, LayerRecord.model_validate_json(content))
    return None


class LayerStore:
    """A device's layers.

    Args:
        root: Their folder.
        max_mb: The limit of their total size, in MiB.
    """

    def __init__(self, root: Path, max_mb: int) -> None:
        self._root, self.max_mb = root, max_mb
        self._in_use: list[Path] = []
        self._lock = threading.Lock()

    @contextmanager
    def use(self, identity: str, program: str, run: RunRequest) -> Iterator[Layer | None]:
        """Yield the layer of a program's task, or None if the task belongs to no series.

        Raises:
            PropletError: If the layer was deleted. The next task gets an empty one.
        """
        match, cost_mode = _SERIES.fullmatch(run.task_id), run.env.get(COST_MODE_VARIABLE)
        if match is None or run.state or run.piped or cost_mode == DECLARE_MODE:
            yield None
            return
        series, branch = match[1], run.env.get(BRANCH_VARIABLE, "")
        # Files derived from data must not reach a task with other code, data or terms.
        key = identity, series, branch, sorted(run.mounts), run.env.get(POLICY_VARIABLE), cost_mode
        folder = self._root / hashlib.sha256(repr(key).encode()).hexdigest()[:24]
        new = LayerRecord(program=program, series=series, branch=branch, instance=uuid.uuid4().hex)
        new.datasets = tuple(sorted(run.mounts))
        with self._lock:
            layer, started = self._open(Layer(folder, new), run), time.time()
            layer.record.datasets = new.datasets
            self._in_use.append(folder)
        try:
            yield layer
        finally:
            layer.record.used_at, layer.record.size = started, total_bytes(folder)
            with self._lock:
                try:
                    self._evict(layer)
                    layer.save()
                finally:
                    self._in_use.remove(folder)

    def _open(self, new: Layer, run: RunRequest) -> Layer:
        stored = _read_layer(new.folder)
        # A series that begins again has reused the id of a deleted one.
        if stored is not None and (stored.record.first_task != run.task_id or run.attempt > 1):
            if stored.folder.exists():
                return stored
            stored.folder.with_suffix(".json").unlink()
            raise PropletError(
                f"the files that earlier tasks of '{new.record.series}' wrote were deleted, by the "
                "device's owner or for lack of space (ROOST_LAYERS_MB); later tasks start without "
                "them"
            )
        new.delete_files()
        new.folder.mkdir(parents=True)
        for path in (self._root, new.folder):
            path.chmod(_MODE_TRAVERSE)
        new.save()
        return new

    def _evict(self, current: Layer) -> None:
        """Delete the least recently used layers beyond the limit, or half of the usable disk."""
        others = [layer for layer in read_layers(self._root) if layer.folder != current.folder]
        total = sum(layer.record.size for layer in (current, *others) if layer.folder.exists())
        limit = min(self.max_mb * _MB, (total + disk_available_mb(self._root) * _MB) // 2)
        if current.record.size > self.max_mb * _MB:
            total -= current.record.size  # Its tasks fail; that must not harm the other series.
        for index, layer in enumerate(others):
            is_surplus = len(others) - index >= MAX_LAYERS
            if layer.folder in self._in_use or not (is_surplus or total > limit):
                continue
            if layer.folder.exists():
                total -= layer.record.size
                layer.delete_files()
                get_logger().info("layer.evicted", series=layer.record.series)
            if is_surplus:
                layer.folder.with_suffix(".json").unlink()
