"""The services that read a dataset before it had terms, and keep that access (GUEST-119)."""

# Stored: 0.6.0

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict
from roost.chassis.files import safe_filename, write_atomic

KEPT_SERVICES_FILE_NAME: Final = "kept-services.json"


class KeptService(BaseModel):
    """One service's access to one dataset.

    Attributes:
        service: The task id, as a file name.
        dataset: The dataset.
        image: The SHA-256 of the guest that ran.
    """

    model_config = ConfigDict(frozen=True, defer_build=True)

    service: str
    dataset: str
    image: str


class _Record(BaseModel):
    model_config = ConfigDict(defer_build=True)

    services: tuple[KeptService, ...] = ()


def read_kept_services(state_dir: Path) -> tuple[KeptService, ...]:
    """Return the recorded services. A missing or damaged record allows none."""
    try:
        file = state_dir / KEPT_SERVICES_FILE_NAME
        return _Record.model_validate_json(file.read_bytes()).services
    except (OSError, ValueError):
        return ()


class KeptServices:
    """The record of those services, which is created once and then only shrinks."""

    def __init__(self, state_dir: Path | None = None) -> None:
        """Open the record in a proplet's state folder. With None, no service keeps any access."""
        self._state_dir = state_dir
        self._services = () if state_dir is None else read_kept_services(state_dir)

    def adopt(self, find_running: Callable[[], Iterable[KeptService]]) -> None:
        """Record the running services, if this is the first start with default terms."""
        if self._state_dir and not (self._state_dir / KEPT_SERVICES_FILE_NAME).exists():
            self._store(tuple(find_running()))

    def retain(self, held: Collection[str]) -> None:
        """Forget the services that have ended, so that a new task cannot inherit their access."""
        remaining = tuple(kept for kept in self._services if kept.service in held)
        if remaining != self._services:
            self._store(remaining)

    def access_of(self, task_id: str | None) -> list[tuple[str, str]]:
        """Return the datasets and guests to which a task kept its access."""
        name = task_id and safe_filename(task_id)
        return [(kept.dataset, kept.image) for kept in self._services if kept.service == name]

    def _store(self, services: tuple[KeptService, ...]) -> None:
        assert self._state_dir is not None
        self._services = services
        with suppress(
            OSError
        ):  # Services must restart on a full disk; the next start repeats this.
            content = _Record(services=services).model_dump_json().encode()
            write_atomic(self._state_dir / KEPT_SERVICES_FILE_NAME, content, mode=0o600)
