"""Warnings about what a simulated project does that a device's sandbox would refuse (PROG-097).

Python's audit events are the source, so accesses by native code and subprocesses go unnoticed.
"""

import json
import os
import re
import socket
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from roost.train.output.progress_output import warn

PERMISSIONS_VARIABLE: Final = "ROOST_SITE_PERMISSIONS"
"""The variable with the arguments of `SitePermissions`, as JSON."""
DATA_FOLDERS: Final = set[Path]()
"""The folders that stand in for a device's dataset."""
_LOCAL_HOST: Final = re.compile(r"localhost|127\..*|::1?|0\.0\.0\.0|")
_HUB_MODEL: Final = re.compile(r"/models--([^/]+)/")
_DOWNLOADS: Final = ("/torch/hub/", "/huggingface/datasets/", "/.keras/datasets/")
_CODE: Final = re.compile(r"\.pyc?$|/__pycache__/|/(site|dist)-packages/|\.(egg|dist)-info/")


class SitePermissions:
    """The permissions that a project requests, against which its script is observed.

    Args:
        visible: The folders that also exist in the sandbox.
        started: The start of the run, in Unix seconds. Newer files are the script's own.
        settings: The project's `[tool.roost]` table.
    """

    def __init__(self, visible: list[str], started: float, settings: dict[str, Any]) -> None:
        folders = (*visible, sys.prefix, sys.base_prefix, str(Path(__file__).parents[2]))
        self._visible = tuple(f"{folder}/" for folder in folders)
        self._started, self._settings = started, settings
        self._home, self._temporary = f"{Path.home()}/", f"{tempfile.gettempdir()}/"
        self._reported = dict[str, str]()

    def watch(self) -> None:
        """Start observing. An audit hook remains for the life of the process."""

        def on_event(event: str, args: tuple[Any, ...]) -> None:
            if event in {"open", "socket.getaddrinfo", "socket.connect"}:
                with suppress(OSError, TypeError, ValueError):  # An error would reach the script.
                    if event == "open":
                        self.check_file(os.path.abspath(os.fsdecode(args[0])), args[2])  # noqa: PTH100 - links must stay unresolved
                    elif event == "socket.getaddrinfo":
                        self.check_host(os.fsdecode(args[0]))
                    elif isinstance(args[1], tuple):
                        self.check_host(args[1][0])

        sys.addaudithook(on_event)

    def check_host(self, host: str) -> None:
        """Warn of a connection to another machine, unless the project requests the network."""
        is_local = _LOCAL_HOST.fullmatch(host) or host == socket.gethostname()
        if not (is_local or self._settings.get("network")):
            is_hub = f".{host}".endswith((".huggingface.co", ".hf.co"))
            models = "add the model to `models`, or " if is_hub else ""
            self._report(f"connect to {host}", f"{models}set `network = true` under [tool.roost]")

    def check_file(self, path: str, flags: int) -> None:
        """Warn if a device could not open a file with these flags."""
        # Every task opens its output after it has trained.
        cuda = sys.modules.get("torch.cuda")
        if getattr(cuda, "_initialized", False) and not self._settings.get("gpu"):
            self._report("use the GPU", "set `gpu = true` under [tool.roost]")
        if f"{path}/".startswith(self._visible) or _CODE.search(path):
            return
        file, is_write = Path(path), flags & (os.O_WRONLY | os.O_RDWR)
        if any(map(file.is_relative_to, DATA_FOLDERS)):
            return
        if model := _HUB_MODEL.search(path):
            name = model[1].replace("--", "/")
            if not (self._settings.get("network") or name in json.dumps(self._settings)):
                self._report(
                    f"load {name} from your cache", "add it to `models` under [tool.roost]"
                )
        elif any(folder in path for folder in _DOWNLOADS):
            self.check_host(f"the source of {file.name}")
        elif is_write:
            if not path.startswith((self._home, self._temporary)):
                self._report(f"write {path}", "write to the working directory instead")
        elif "/." not in path and file.is_file() and file.stat().st_ctime < self._started:
            self._report(f"read {path}", "pack the file, or locate data with `fl.data_folder`")

    def _report(self, action: str, fix: str) -> None:
        if self._reported.setdefault(fix, action) == action:  # One example of each is enough.
            warn(f"on a real device, this project cannot {action}; {fix}")


def watch_site_permissions() -> None:
    """Observe this process if it runs a simulated project."""
    if text := os.environ.get(PERMISSIONS_VARIABLE):
        SitePermissions(**json.loads(text)).watch()
