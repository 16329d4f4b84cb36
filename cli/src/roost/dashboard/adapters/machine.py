"""The machine that the dashboard runs on: the devices that it plays, and its programs."""

import shutil
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, TypeVar

from fastapi import Depends, Request
from roost.chassis.files import sync

Written = TypeVar("Written")


@dataclass(frozen=True)
class Machine:
    """Where things are kept that people bring.

    Attributes:
        devices: Data folders of the devices that it plays, by name.
        images: Folder of Wasm programs; None: it has none.
        giving: Held by who looks what data there is, and then gives some.
    """

    devices: Mapping[str, Path] = field(default_factory=dict)
    images: Path | None = None
    giving: threading.Lock = field(default_factory=threading.Lock)

    def having(self, name: str, devices: Sequence[str]) -> list[str]:
        """Return those of its devices that have data of a name."""
        folders = {each: self.devices[each] / name for each in devices}
        return [each for each, at in folders.items() if at.is_dir() and any(at.iterdir())]

    def names(self, device: str) -> list[str]:
        """Return the names of a device's data."""
        folders = self.devices[device].glob("[!.]*")
        return [each.name for each in folders if self.having(each.name, [device])]

    def give(
        self, name: str, devices: Sequence[str], write: Callable[[list[Path]], Written]
    ) -> Written:
        """Give devices data, in the place of what has that name. Nobody sees a half of it.

        Args:
            name: Of the data.
            devices: Who gets it.
            write: Makes and fills a folder for each; if it raises, nothing has changed.
        """
        with ExitStack() as stack:
            beside = [
                Path(stack.enter_context(self._aside(self.devices[each]))) for each in devices
            ]
            written = write([each / "new" for each in beside])
            for each in beside:
                for file in (*(each / "new").iterdir(), each / "new"):
                    sync(file)
            for each in beside:
                place = each.with_name(name)
                if place.is_symlink() or place.exists():
                    place.rename(each / "old")
                (each / "new").rename(place)
                sync(place.parent)
        return written

    @staticmethod
    def _aside(data: Path) -> TemporaryDirectory[str]:
        """Return a folder that no task can read, and remove those that a killed process left."""
        data.mkdir(parents=True, exist_ok=True)
        for left in data.glob(".giving-*"):
            shutil.rmtree(left, ignore_errors=True)
        return TemporaryDirectory(prefix=".giving-", dir=data)


def _machine(request: Request) -> Machine:
    found: Machine = request.app.state.machine
    return found


Here = Annotated[Machine, Depends(_machine)]
"""What routes are given."""
