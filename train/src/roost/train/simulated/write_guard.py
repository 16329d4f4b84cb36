"""Intercepting a simulated script's writes outside its device's files (PROG-100).

Python's audit events, `torch.save`, safetensors and h5py are observed. Other native code and
subprocesses are not.
"""

import errno
import json
import os
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum
from os.path import realpath
from pathlib import Path
from typing import Any, Final

from roost.train.project.project_sources import ORIGIN_VARIABLE
from roost.train.simulated.copy_on_write import CopyOnWrite
from roost.train.simulated.private_copy import COPY_VARIABLE

RULES_VARIABLE: Final = "ROOST_WRITE_RULES"
"""The variable with the arguments of `WriteGuard`, as JSON."""
LIBRARY_CACHES: Final = ("__pycache__", "torchinductor_", "__autograph_generated_", "pymp-")
"""The prefixes of files and folders that libraries write, and that change no result."""
_WRITE_FLAGS: Final = os.O_WRONLY | os.O_RDWR | os.O_TRUNC | os.O_CREAT
_REPLACE_FLAGS: Final = os.O_TRUNC | os.O_CREAT
_EVENTS: Final = frozenset({
    "open", "os.rename", "os.remove", "os.rmdir", "os.mkdir", "os.truncate", "os.chmod", "os.utime",
    "os.link", "os.symlink", "shutil.rmtree", "tempfile.mkstemp", "tempfile.mkdtemp", "os.chdir",
})  # fmt: skip
_NATIVE_WRITERS: Final = {
    "torch.serialization": ("_open_zipfile_writer", 0, None),
    "safetensors": ("serialize_file", 1, None),
    "safetensors.torch": ("serialize_file", 1, None),
    "safetensors.numpy": ("serialize_file", 1, None),
    "h5py._hl.files": ("make_fid", 0, 1),
}
"""Each module's function that opens a file natively, and the positions of its path and mode."""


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
        self._links: CopyOnWrite | None = None
        if copy := os.environ.get(COPY_VARIABLE):
            self._links = CopyOnWrite(copy)
            self._rules[f"{copy}/"] = WriteRule.ALLOW
        self._report, self._reported = report, set[WriteRule]()
        self._temporary = realpath(tempfile.gettempdir())
        self._temporary_names, self._unwatched = set[str](), dict(_NATIVE_WRITERS)

    def watch(self) -> None:
        """Start observing. An audit hook remains for the life of the process."""

        def on_event(event: str, args: tuple[Any, ...]) -> None:
            if event == "exec":  # Each of these libraries runs another module after its writer's.
                self._watch_libraries()
            elif event in _EVENTS and not isinstance(args[0], int):
                with suppress(TypeError, ValueError, FileNotFoundError):  # The call reports it.
                    self._check_event(event, args)

        sys.addaudithook(on_event)
        self._watch_libraries()
        if self._links and ORIGIN_VARIABLE not in os.environ:  # A project has no neighbors.
            self._resolve_within_copy(self._links)

    def _resolve_within_copy(self, links: CopyOnWrite) -> None:
        """Keep `Path.resolve` from turning a path in the copy into the path of its original."""

        def resolve(path: Any, **options: Any) -> Any:
            resolved = realpath(path, **options)
            if (
                isinstance(resolved, str)
                and self._is_copyable(resolved)
                and links.contains(Path(path).absolute())
            ):
                return links.find_mirror(resolved) or resolved
            return resolved

        setattr(os.path, "realpath", resolve)  # noqa: B010 - the original is overloaded

    def _watch_libraries(self) -> None:
        """Observe the native writers of the libraries that have been imported."""
        for name, (function, path_index, mode_index) in list(self._unwatched.items()):
            module = sys.modules.get(name)
            if (write := getattr(module, function, None)) and self._unwatched.pop(name, None):
                setattr(module, function, self._guarded(write, path_index, mode_index))

    def _guarded(
        self, write: Callable[..., Any], path_index: int, mode_index: int | None
    ) -> Callable[..., Any]:
        def checked(*args: Any, **kwargs: Any) -> Any:
            with suppress(IndexError, TypeError):  # It writes to a stream.
                mode = "w" if mode_index is None else args[mode_index]
                if mode != "r":
                    self._check_target(args[path_index], keeps_content=mode != "w")
            return write(*args, **kwargs)

        return checked

    def _check_event(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "open":
            if args[2] & _WRITE_FLAGS and not Path(os.fsdecode(args[0])).is_dir():
                self._check_target(args[0], keeps_content=~args[2] & _REPLACE_FLAGS != 0)
        elif event.startswith("tempfile."):
            folder, _, name = _resolve(args[0]).rpartition("/")
            if folder == self._temporary:
                self._temporary_names.add(name)
        elif event in {"os.rename", "os.link", "os.symlink"}:
            if event == "os.rename":
                self._check_entry(args[0], is_content=False)
            self._check_entry(args[1])
        elif event in {"os.truncate", "os.chmod", "os.utime"}:
            self._check_target(args[0], is_content=event == "os.truncate")
        elif event == "os.chdir":  # Later relative paths would start in the original.
            with suppress(PermissionError):
                self._detach(_absolute(args[0]))
        elif args[-1] in {None, -1}:  # Otherwise the path is relative to an open folder.
            self._check_removal_or_mkdir(event, args[0])

    def _check_removal_or_mkdir(self, event: str, path: Any) -> None:
        if os.path.lexists(path) != (event == "os.mkdir"):  # Otherwise the call fails.
            if event in {"os.rmdir", "shutil.rmtree"}:  # These refuse a link.
                self._detach(_absolute(path))
            self._check_entry(path, is_content=False)

    def _check_target(
        self, path: Any, *, is_content: bool = True, keeps_content: bool = True
    ) -> None:
        """Check a call that follows a link at the end of its path."""
        self._detach(_absolute(path), keeps_content=keeps_content)
        self.check(_resolve(path), is_content=is_content)

    def _check_entry(self, path: Any, *, is_content: bool = True) -> None:
        """Check a call that acts on a link itself."""
        entry = _absolute(path)
        if not _is_cache(str(entry)):
            self._detach(entry.parent)
        self.check(str(Path(_resolve(entry.parent), entry.name)), is_content=is_content)

    def _detach(self, path: Path, *, keeps_content: bool = True) -> None:
        if self._links and self._is_copyable(_resolve(path)):
            self._links.detach(path, keeps_content=keeps_content)

    def _is_copyable(self, path: str) -> bool:
        """Return whether a device should get its own version of a resolved path."""
        return self._rule(path) in {WriteRule.REPORT, WriteRule.ORIGINAL} and not _is_cache(path)

    def _rule(self, path: str) -> WriteRule:
        prefix = max(filter(f"{path}/".startswith, self._rules), key=len, default="")
        return self._rules.get(prefix, WriteRule.REPORT)

    def check(self, path: str, *, is_content: bool = True) -> None:
        """Apply the rules to a resolved path. `is_content` is whether the file gets content.

        Raises:
            PermissionError: If it is one of the user's originals, or shared data.
        """
        if (rule := self._rule(path)) is WriteRule.ALLOW:
            return
        if path.removeprefix(f"{self._temporary}/").partition("/")[0] in self._temporary_names:
            return
        message = _MESSAGES[rule].format(path)
        is_notable = is_content or rule is not WriteRule.REPORT
        if is_notable and not _is_cache(path) and rule not in self._reported:
            self._reported.add(rule)
            with suppress(OSError), Path(self._report).open("a", encoding="ascii") as report:
                report.write(json.dumps([path, message]) + "\n")
        if rule is not WriteRule.REPORT:
            raise PermissionError(errno.EACCES, message)


def _resolve(path: Any) -> str:
    return realpath(os.fsdecode(path))


def _absolute(path: Any) -> Path:
    return Path(os.fsdecode(path)).absolute()


def _is_cache(path: str) -> bool:
    return any(part.startswith(LIBRARY_CACHES) for part in path.split("/"))


def guard_writes() -> None:
    """Observe this process if its simulation has rules for writes."""
    if text := os.environ.get(RULES_VARIABLE):
        WriteGuard(**json.loads(text)).watch()
