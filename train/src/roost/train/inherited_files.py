"""Detection of files that would invalidate a local baseline (EXP-056).

A file that the first step finds and that then changes is either state from federated training,
such as a saved optimizer, or data that is being edited.
"""

import json
import os
import sys
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from stat import S_ISREG
from typing import Any, Final

from roost.train.errors import UsageError
from roost.train.local_tensors import local_tensors_folder
from roost.train.setup_files import MAX_CHECKED_PATHS
from roost.train.tasks import TaskSource

_FILE_CLOCK_LAG_NS: Final = 10**7
_SYSTEM_FOLDERS: Final = ("/proc", "/sys", "/dev", "/etc")


class InheritedFiles:
    """The existing files that a script reads through Python, with their modification times."""

    def __init__(self) -> None:
        self._times: dict[str, int] | None = None

    def watch(self, environ: Mapping[str, str]) -> None:
        """Record reads until `check` is called, if this process runs a baseline's first step."""
        with suppress(KeyError, OSError, ValueError, UsageError):  # The round reports a bad task.
            if (step := TaskSource(environ).first().local_step) and not step.previous:
                names = ("ROOST_TASK", "ROOST_IN", "ROOST_OUT", "ROOST_CHECKPOINT")
                self._record(
                    [*filter(None, map(environ.get, names)), local_tensors_folder(environ)]
                )

    def _record(self, ignored: Iterable[str | Path]) -> None:
        start = time.time_ns() - _FILE_CLOCK_LAG_NS
        folders = tuple(f"{Path(path).absolute()}{os.sep}" for path in (*_SYSTEM_FOLDERS, *ignored))
        times = self._times = dict[str, int]()

        def on_event(event: str, args: tuple[Any, ...]) -> None:
            if event != "open" or self._times is not times or len(times) >= MAX_CHECKED_PATHS:
                return
            with suppress(OSError, TypeError, ValueError):  # An error would reach the script.
                path = Path(os.fsdecode(args[0])).absolute()
                is_ignored = path.suffix in (".py", ".pyc") or f"{path}{os.sep}".startswith(folders)
                if not (is_ignored or args[2] & (os.O_WRONLY | os.O_TRUNC)):
                    status = path.stat()
                    if S_ISREG(status.st_mode) and status.st_size and status.st_mtime_ns < start:
                        times.setdefault(str(path), status.st_mtime_ns)

        sys.addaudithook(on_event)

    def check(self, record: Path, *, is_first_step: bool) -> None:
        """Check the files of the first step, whose list is stored in `record`.

        Raises:
            UsageError: If one of them has changed.
        """
        if is_first_step:
            times, self._times = self._times or {}, None
            record.write_text(json.dumps(times), encoding="utf-8")
        for name, modified in json.loads(record.read_bytes()).items():
            with suppress(OSError):  # A project's temporary copy ends with its process.
                if Path(name).stat().st_mtime_ns != modified:
                    raise UsageError(
                        f"cannot train alone: {Path(name).name} was read and then changed. If it "
                        "holds training state, do not load it when fl.round_number() is 1; if it "
                        "is data, repeat the experiment"
                    )


INHERITED_FILES: Final = InheritedFiles()
