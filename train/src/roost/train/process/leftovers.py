"""Releasing the processes and files that a script leaves behind in a process that continues."""

import gc
import io
import logging
import os
import signal
import stat
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

_HELPERS: Final = (
    ("multiprocessing.forkserver", "_forkserver", "_forkserver_pid"),
    ("multiprocessing.resource_tracker", "_resource_tracker", "_pid"),
    ("joblib.externals.loky.backend.resource_tracker", "_resource_tracker", "_pid"),
)
"""The module, object and process id attribute of helpers that restart on demand."""


def flush_open_files() -> None:
    """Write the buffers of all open files, before an exit that skips finalizers."""
    for item in gc.get_objects():
        if type(item) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with suppress(OSError, ValueError):
                item.flush()


def close_logs(original: Collection[logging.Handler]) -> None:
    """Close all log files, and leave the root logger only its `original` handlers."""
    for logger in (logging.root, *logging.root.manager.loggerDict.values()):
        if isinstance(logger, logging.Logger):
            for handler in logger.handlers[:]:
                is_scripts = logger is logging.root or isinstance(handler, logging.FileHandler)
                if is_scripts and handler not in original:
                    logger.removeHandler(handler)
                    handler.close()


def files_open_for_writing() -> set[Path]:
    """Return the named regular files that this process can write to. Empty except on Linux."""
    files = set()
    for link in Path("/proc/self/fd").glob("*"):
        with suppress(OSError):  # The directory's own descriptor is already closed.
            if link.lstat().st_mode & stat.S_IWUSR and link.readlink().is_file():
                files.add(link.readlink())
    return files


def stop_child_processes() -> bool:
    """Stop orphans and the workers of `multiprocessing` and joblib. Return False if any remain."""
    if sys.platform == "win32":
        return True
    pools = sys.modules.get("joblib.externals.loky.reusable_executor")
    if executor := getattr(pools, "_executor", None):
        executor.shutdown(kill_workers=True)
    if multiprocessing := sys.modules.get("multiprocessing"):
        for child in multiprocessing.active_children():
            with suppress(ProcessLookupError):
                os.kill(child.pid, signal.SIGKILL)
            child.join()
        # The next device does not see this temporary folder.
        vars(multiprocessing.current_process())["_config"].pop("tempdir", None)
    for module, name, attribute in _HELPERS:
        helper = getattr(sys.modules.get(module), name, None)
        if helper is not None and (pid := getattr(helper, attribute, None)):
            with suppress(OSError, AttributeError):
                os.kill(pid, signal.SIGKILL)
                helper._stop()  # noqa: SLF001 - there is no public way
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
        return False
    if os.getpgrp() == os.getpid():
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        os.killpg(os.getpid(), signal.SIGTERM)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    return True
