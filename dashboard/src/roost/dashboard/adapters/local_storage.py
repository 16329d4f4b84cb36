"""The machine that the dashboard runs on, with its simulated devices and stored programs."""

import shutil
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

from roost.chassis.files import sync

Written = TypeVar("Written")


@dataclass(frozen=True)
class LocalStorage:
    """Local storage for uploaded data and programs.

    Attributes:
        devices: The data directory of each simulated device, by name.
        images: The directory of Wasm programs, or None if there is none.
        dataset_lock: The lock to hold while checking for a dataset and then writing it.
    """

    devices: Mapping[str, Path] = field(default_factory=dict)
    images: Path | None = None
    dataset_lock: threading.Lock = field(default_factory=threading.Lock)

    def devices_with_dataset(self, name: str, devices: Sequence[str]) -> list[str]:
        """Return the devices in `devices` that have a non-empty dataset called `name`."""
        folders = {device: self.devices[device] / name for device in devices}
        return [device for device, path in folders.items() if path.is_dir() and any(path.iterdir())]

    def dataset_names(self, device: str) -> list[str]:
        """Return the names of a device's datasets."""
        folders = self.devices[device].glob("[!.]*")
        return [
            folder.name for folder in folders if self.devices_with_dataset(folder.name, [device])
        ]

    def write_dataset(
        self, name: str, devices: Sequence[str], write: Callable[[list[Path]], Written]
    ) -> Written:
        """Write or replace a dataset on devices, without exposing partially written data.

        Args:
            name: The dataset's name.
            devices: The devices that receive it.
            write: Creates and fills one directory per device. If it raises, nothing changes.
        """
        with ExitStack() as stack:
            staging = [
                Path(stack.enter_context(self._staging_dir(self.devices[device])))
                for device in devices
            ]
            written = write([temp / "new" for temp in staging])
            for temp in staging:
                for file in (*(temp / "new").iterdir(), temp / "new"):
                    sync(file)
            for temp in staging:
                target = temp.with_name(name)
                if target.is_symlink() or target.exists():
                    target.rename(temp / "old")
                (temp / "new").rename(target)
                sync(target.parent)
        return written

    @staticmethod
    def _staging_dir(data: Path) -> TemporaryDirectory[str]:
        """Create a staging directory that tasks cannot read, and delete any left by a crash."""
        data.mkdir(parents=True, exist_ok=True)
        for stale in data.glob(".giving-*"):
            shutil.rmtree(stale, ignore_errors=True)
        return TemporaryDirectory(prefix=".giving-", dir=data)
