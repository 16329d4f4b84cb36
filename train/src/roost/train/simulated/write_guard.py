"""Refusing or reporting a simulated script's writes outside its device's files (PROG-100).

Python's audit events and `torch.save` are observed. Other native code and subprocesses are not.
"""

import errno
import json
import os
import sys
import tempfile
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Any, Final

from roost.train.simulated.client_access import ACCESS_LISTENERS
from roost.train.simulated.private_copy import COPY_VARIABLE

RULES_VARIABLE: Final = "ROOST_WRITE_RULES"
"""The variable with the arguments of `WriteGuard`, as JSON."""
LIBRARY_CACHES: Final = ("__pycache__", "torchinductor_", "__autograph_generated_", "pymp-")
"""The prefixes of files and folders that libraries write, and that change no result."""
_WRITE_FLAGS: Final = os.O_WRONLY | os.O_RDWR | os.O_TRUNC | os.O_CREAT
_EVENTS: Final = frozenset({
    "open", "os.rename", "os.remove", "os.rmdir", "os.mkdir", "os.truncate", "os.chmod", "os.utime",
    "os.link", "os.symlink", "shutil.rmtree", "tempfile.mkstemp", "tempfile.mkdtemp",
})  # fmt: skip


class WriteRule(StrEnum):
    """The treatment of writes below a path."""

    ALLOW = "allow"
    REPORT = "report"
    ORIGINAL = "original"
    DATA = "data"


_MESSAGES: Final = {
    WriteRule.REPORT: (
        "the script writes {}, which all devices share, so they may read each other's; a path "
        "inside the working directory gives each device its own file"
    ),
    WriteRule.ORIGINAL: (
        "a simulated device may not change your own {}; use a path that is relative to the "
        "working directory or to `__file__`, which leads to the device's copy"
    ),
    WriteRule.DATA: (
        "a simulated device may not change {}, since all devices share this data; write to the "
        "working directory instead, or create the file first by running the script on its own"
    ),
}


class WriteGuard:
    """The rules for one process's writes.

    Args:
        rules: The rule for each prefix of a resolved path. The longest applies, or else `REPORT`.
        report: The file that gets a JSON line for each finding, with its path and message.
    """

    def __init__(self, rules: dict[str, str], report: str) -> None:
        self._rules = {prefix: WriteRule(rule) for prefix, rule in rules.items()}
        if copy := os.environ.get(COPY_VARIABLE):
            self._rules[f"{copy}/"] = WriteRule.ALLOW
        self._report, self._reported = report, set[WriteRule]()
        self._temporary = os.path.realpath(tempfile.gettempdir())
        self._temporary_names = set[str]()

    def watch(self) -> None:
        """Start observing. An audit hook remains for the life of the process."""

        def on_event(event: str, args: tuple[Any, ...]) -> None:
            if event in _EVENTS and not isinstance(args[0], int):
                with suppress(TypeError, ValueError, FileNotFoundError):  # The call reports it.
                    self._check_event(event, args)

        sys.addaudithook(on_event)
        ACCESS_LISTENERS.append(self._watch_torch)
        self._watch_torch()

    def _watch_torch(self) -> None:
        """Observe `torch.save` once PyTorch is imported, since it opens its file in C++."""
        module: Any = sys.modules.get("torch.serialization")
        if (open_writer := getattr(module, "_open_zipfile_writer", None)) is None:
            return

        def checked(target: Any, *args: Any, **kwargs: Any) -> Any:
            if isinstance(target, str | os.PathLike):
                self.check(os.path.realpath(target))
            return open_writer(target, *args, **kwargs)

        module._open_zipfile_writer = checked  # noqa: SLF001 - there is no public hook
        ACCESS_LISTENERS.remove(self._watch_torch)

    def _check_event(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "open":
            if args[2] & _WRITE_FLAGS and not Path(path := _resolve(args[0])).is_dir():
                self.check(path)
        elif event.startswith("tempfile."):
            folder, _, name = _resolve(args[0]).rpartition("/")
            if folder == self._temporary:
                self._temporary_names.add(name)
        elif event in {"os.rename", "os.link", "os.symlink"}:
            if event == "os.rename":
                self.check(_resolve_parent(args[0]), is_content=False)
            self.check(_resolve_parent(args[1]))
        elif event in {"os.truncate", "os.chmod", "os.utime"}:
            self.check(_resolve(args[0]), is_content=event == "os.truncate")
        elif args[-1] in {None, -1}:  # Otherwise the path is relative to an open folder.
            path = _resolve_parent(args[0])
            if os.path.lexists(path) != (event == "os.mkdir"):  # Otherwise the call fails.
                self.check(path, is_content=False)

    def check(self, path: str, *, is_content: bool = True) -> None:
        """Apply the rules to a resolved path. `is_content` is whether the file gets content.

        Raises:
            PermissionError: If it is one of the user's originals, or shared data.
        """
        prefix = max(filter(f"{path}/".startswith, self._rules), key=len, default="")
        if (rule := self._rules.get(prefix, WriteRule.REPORT)) is WriteRule.ALLOW:
            return
        if path.removeprefix(f"{self._temporary}/").partition("/")[0] in self._temporary_names:
            return
        message = _MESSAGES[rule].format(path)
        is_cache = any(part.startswith(LIBRARY_CACHES) for part in path.split("/"))
        is_notable = is_content or rule is not WriteRule.REPORT
        if is_notable and not is_cache and rule not in self._reported:
            self._reported.add(rule)
            with suppress(OSError), Path(self._report).open("a", encoding="ascii") as report:
                report.write(json.dumps([path, message]) + "\n")
        if rule is not WriteRule.REPORT:
            raise PermissionError(errno.EACCES, message)


def _resolve(path: Any) -> str:
    return os.path.realpath(os.fsdecode(path))


def _resolve_parent(path: Any) -> str:
    """Resolve a path except for its last component, as calls that act on a link itself do."""
    absolute = Path(os.fsdecode(path)).absolute()
    return os.path.join(_resolve(absolute.parent), absolute.name)  # noqa: PTH118 - text


def guard_writes() -> None:
    """Observe this process if its simulation has rules for writes."""
    if text := os.environ.get(RULES_VARIABLE):
        WriteGuard(**json.loads(text)).watch()
