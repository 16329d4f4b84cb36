"""The durable state of services: a guest's ``/keep`` or a program's ``HOME`` (TASK-176 ff.).

State belongs to a service and the data that it reads. It passes to another program only if the
device's owner gave both programs the same permissions.
"""

import json
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Final

from pydantic import BaseModel
from roost.chassis.files import safe_filename, write_atomic
from roost.chassis.logs import get_logger
from roost.proplet.adapters.data.kept_services import KeptService
from roost.proplet.core.data_grants import GrantOrigin
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.errors import PropletError
from roost.proplet.guest.persistent_storage import MAX_UNUSED_S
from roost.proplet.guest.state_files import create_copy
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.interface import RunnableImage, RunRequest
from roost.proplet.runtimes.program.runtime import Program
from roost.proplet.runtimes.program.workspace import CHANGES_DIR, HOMES_DIR, program_home
from roost.proplet.runtimes.wasm import Guest

MAX_UNUSED_STATES: Final = 64
"""The number of states that are retained for ended services and replaced versions."""
SERVICES_DIR: Final = "_services"  # A program's name cannot start with an underscore.
_INDEX: Final = "services.json"
_NEW_STATE: Final = (
    b"roost: this version has separate state, because it reads other data or has other "
    b"permissions than the previous one\n"
)


class _State(BaseModel):
    """The record of one state directory.

    Attributes:
        service: The task id, as a file name.
        data: The mounts and other sources of data that the service reads.
        program: The guest's digest, or the program's account, of the last run.
        permissions: A digest of that program's permissions.
        folder: The directory, relative to the programs' home directories.
        used_at: The last Unix time at which this was the state of a running service.
    """

    service: str
    data: list[str]
    program: str
    permissions: str
    folder: str
    used_at: float

    @property
    def is_private(self) -> bool:
        """Whether the directory is the service's own, rather than its program's home."""
        return self.folder.startswith(f"{SERVICES_DIR}/")


class _Index(BaseModel):
    """All states, least recently started first, and the tasks of an earlier release."""

    states: list[_State] = []
    # Stored: 0.3.0
    inherited: set[str] = set()
    created: int = 0


class ServiceStates:
    """The state directories of a proplet's services."""

    def __init__(self, root: Path, tasks: Path, clock: Callable[[], float], max_mb: int) -> None:
        """Open the store.

        Args:
            root: The directory for everything that programs write.
            tasks: The directory with one entry for each task that the proplet holds.
            clock: Returns Unix time in seconds.
            max_mb: The default size limit of a program's state, in MiB.
        """
        self._root, self._tasks, self._clock, self._max_mb = root, tasks, clock, max_mb
        self._homes = root / HOMES_DIR
        self._held_at_startup = self.held_tasks()
        self._lock = threading.Lock()

    def attach(
        self, run: RunRequest, image: RunnableImage, guard: DataGuard, sources: Iterable[str] = ()
    ) -> RunRequest:
        """Return a service's run with its state directory, which is created if necessary.

        Args:
            run: The run.
            image: The guest or program.
            guard: The owner's restrictions on the run.
            sources: The protected data that it reads besides its mounts.
        """
        if not isinstance(image, Guest | Program):
            return run
        wanted = _State(
            service=safe_filename(run.task_id),
            data=sorted({*run.mounts, *sources}),
            program=f"program:{image.account}" if isinstance(image, Program) else image.identity,
            permissions=_digest_permissions(image, guard),
            folder="",
            used_at=self._clock(),
        )
        with self._lock:
            index = self._load()
            earlier = [state for state in index.states if state.service == wanted.service]
            previous = _find_predecessor(wanted, earlier)
            if earlier and previous is not earlier[-1] and run.on_output is not None:
                run.on_output("stderr", _NEW_STATE)
            wanted.folder = self._choose_folder(index, wanted, previous, image, run)
            # An unchanged service must be able to restart on a full disk.
            if not earlier or earlier[-1].model_copy(update={"used_at": wanted.used_at}) != wanted:
                index.states = [*(state for state in index.states if state is not previous), wanted]
                self._save(index)
        limit_mb = None if wanted.service in index.inherited else self._max_mb
        return replace(run, state=self._homes / wanted.folder, state_mb=limit_mb)

    def list_running_guests(self) -> list[KeptService]:
        """Return what each held service last read, if it ran a guest and not a program."""
        with self._lock, suppress(OSError, PropletError):
            held = self.held_tasks()
            current = {state.service: state for state in self._load().states}
            return [
                KeptService(service=service, dataset=dataset, image=state.program)
                for service, state in current.items()
                if service in held and not state.program.startswith("program:")
                for dataset in state.data
            ]
        return []

    def sweep(self) -> None:
        """Delete the states that no service has used for 30 days, or that are too many."""
        with self._lock, suppress(OSError, PropletError):  # The next sweep tries again.
            index, held, now = self._load(), self.held_tasks(), self._clock()
            if not index.states:
                return
            current = {state.service: state for state in index.states if state.service in held}
            for state in current.values():
                state.used_at = now
            unused = [state for state in index.states if current.get(state.service) is not state]
            unused.sort(key=lambda state: -state.used_at)
            for rank, state in enumerate(unused):
                if rank >= MAX_UNUSED_STATES or state.used_at < now - MAX_UNUSED_S:
                    get_logger().info("state.deleted", task=state.service)
                    if state.is_private:
                        remove_tree(self._homes / state.folder)
                        remove_tree(self._root / CHANGES_DIR / state.folder)
                    index.states.remove(state)
            index.inherited &= held | {state.service for state in index.states}
            self._save(index)

    def _choose_folder(
        self,
        index: _Index,
        wanted: _State,
        previous: _State | None,
        image: Guest | Program,
        run: RunRequest,
    ) -> str:
        if previous is not None:
            if previous.is_private and (self._homes / previous.folder).is_dir():
                return previous.folder
            if not previous.is_private and previous.program == wanted.program:
                return previous.folder
            return self._create(index, self._homes / previous.folder)
        if isinstance(image, Guest):
            return self._create(index, image.storage.find_latest(image.identity, run.mounts))
        # A program's first service shares its home with the program's other tasks (PROG-034).
        home = program_home(self._root, image.account, run.mounts)
        folder, held = home.relative_to(self._homes).as_posix(), self.held_tasks()
        is_taken = any(state.folder == folder and state.service in held for state in index.states)
        reads_only_mounts = wanted.data == sorted(run.mounts)
        if not reads_only_mounts or (is_taken and wanted.service not in index.inherited):
            return self._create(index, None)
        for state in index.states:
            if state.folder == folder and state.service not in held:  # It may be started again.
                state.folder = self._create(index, home)
        return folder

    def _create(self, index: _Index, source: Path | None) -> str:
        """Create a private directory as a copy of `source`, and return its relative path."""
        while (self._homes / (folder := f"{SERVICES_DIR}/{index.created}")).exists():
            index.created += 1
        index.created += 1
        create_copy(source, self._homes / folder)
        return folder

    def held_tasks(self) -> set[str]:
        """Return the ids of the tasks that the proplet holds, as file names."""
        return {path.name for path in self._tasks.glob("*")}

    def _load(self) -> _Index:
        try:
            return _Index.model_validate_json((self._root / _INDEX).read_bytes())
        except FileNotFoundError:
            return _Index(inherited=self._held_at_startup)
        except ValueError:
            raise PropletError(
                f"{self._root / _INDEX} is corrupt; restore it, or delete it to reset the state of "
                "this device's services"
            ) from None

    def _save(self, index: _Index) -> None:
        self._root.mkdir(parents=True, exist_ok=True)
        write_atomic(self._root / _INDEX, index.model_dump_json().encode(), mode=0o600)


def read_state_folders(root: Path, mount: str) -> set[str]:
    """Return the state directories of the services that read a mount, relative to the homes."""
    with suppress(FileNotFoundError, ValueError):
        index = _Index.model_validate_json((root / _INDEX).read_bytes())
        return {state.folder for state in index.states if mount in state.data}
    return set()


def _find_predecessor(wanted: _State, earlier: list[_State]) -> _State | None:
    """Return the most recent of a service's states that a version may continue, if any."""
    for state in reversed(earlier):
        if state.data == wanted.data and (
            state.program == wanted.program or state.permissions == wanted.permissions
        ):
            return state
    return None


def _digest_permissions(image: Guest | Program, guard: DataGuard) -> str:
    """Return a digest of what a program may read, and where it may send it."""
    permissions: list[object] = [
        sorted(
            {
                repr((mount, sorted(grant.topics), grant.reports, grant.settings_json))
                for mount, grants in guard.mounts.items()
                for grant in grants
                # Any other grant admits an image without conditions, or for a purpose.
                if grant.origin is GrantOrigin.OWNER
            }
        )
    ]
    if isinstance(image, Program):
        entry = image.entry
        permissions += [entry.network, entry.unconfined, entry.user, entry.script and entry.folder]
        # Versions differ in their code: the executable, its environment and the script.
        executable, *script = map(Path, entry.command[:2])
        code = {executable, *executable.parents[:2], *script, *(path.parent for path in script)}
        read = [path for path in entry.read if Path(path) not in code or path == "/"]
        permissions += map(sorted, (read, entry.write, entry.devices, entry.env))
    elif image.http:
        permissions.append("http")
    return sha256(json.dumps(permissions).encode()).hexdigest()
