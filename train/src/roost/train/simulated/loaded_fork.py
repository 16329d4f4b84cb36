"""Forking a script after it has loaded its data, for simulations on Linux (PROG-079).

Until its first `fl` call that depends on the device, a script that partitions its data does the
same on all devices. One process runs it that far, and then becomes a fork server.
"""

import json
import os
import random
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.train.project.preload import is_fork_unsafe
from roost.train.project.project_imports import ScriptProject
from roost.train.simulated.client_access import ACCESS_LISTENERS
from roost.train.simulated.huge_pages import collapse_heap
from roost.train.simulated.layer_mounts import unmount_layer

TEMPLATE_VARIABLE: Final = "ROOST_TEMPLATE"
"""The variable that makes a process the server."""
RELAY_VARIABLE: Final = "ROOST_RELAY"
"""The variable that makes a fork a server too, whose forks inherit its overlays."""
LOAD_TIME_FILE: Final = ".load-time"
"""An output with the CPU seconds until the first device-specific call, and until the round."""


def record_load_time(is_in_round: Callable[[], bool], *, is_common: bool) -> None:
    """Write `LOAD_TIME_FILE` when the round begins. The first time is 0 unless `is_common`."""
    began, times = time.process_time(), list[float]()

    def on_access() -> None:
        if not times:
            times.append(time.process_time() - began if is_common else 0.0)
        if is_in_round():
            ACCESS_LISTENERS.remove(on_access)
            times.append(time.process_time() - began)
            with suppress(OSError):
                Path(os.environ["ROOST_OUT"], LOAD_TIME_FILE).write_bytes(
                    json.dumps(times).encode()
                )

    ACCESS_LISTENERS.append(on_access)


def fork_after_loading(project: ScriptProject) -> None:
    """Serve forks on the control socket from the script's first device-specific call.

    The process exits instead if its forks would share an open file or lack a thread.
    """
    resources = _resources()

    def serve() -> None:
        ACCESS_LISTENERS.remove(serve)
        if is_fork_unsafe() or not _resources() <= resources:
            os._exit(1)
        folder, state = Path.cwd(), random.getstate()
        unmount_layer()  # Only two overlays can be stacked.
        os.chdir(folder)
        collapse_heap()
        del os.environ[TEMPLATE_VARIABLE]
        _serve_forks(project)
        if os.environ.pop(RELAY_VARIABLE, None):
            _serve_forks(project)
        random.setstate(state)  # Python reseeds it in a fork.

    ACCESS_LISTENERS.append(serve)


def _serve_forks(project: ScriptProject) -> None:
    """Report that this process is ready, and return only in its forks."""
    if sys.platform != "win32":
        from roost.train.simulated.fork_server import ForkServer  # noqa: PLC0415 - Windows cannot fork

        control = int(os.environ["ROOST_CONTROL"])
        os.write(control, b'{"done": true}\n')
        ForkServer(control, project, is_preloaded=True, is_loaded=True).serve()


def _resources() -> set[str]:
    """Return this process's threads, child processes, open files and shared writable memory."""
    process = Path("/proc/self")
    resources = {str(thread) for thread in (process / "task").iterdir()}
    for descriptor in (process / "fd").iterdir():
        with suppress(OSError):  # The directory's own descriptor is already closed.
            resources.add(f"{descriptor} {descriptor.readlink()}")
    with suppress(OSError):
        resources.update((process / f"task/{os.getpid()}/children").read_text("ascii").split())
    maps = (process / "maps").read_text("latin-1").splitlines()
    return resources | {line for line in maps if " rw-s " in line}
