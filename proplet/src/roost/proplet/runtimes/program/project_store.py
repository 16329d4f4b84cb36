"""The `projects` folder of a proplet's state."""

import stat
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from pathlib import Path
from typing import Final, TypeVar, cast

from pydantic import BaseModel, ValidationError
from roost.chassis.files import write_atomic
from roost.projects.errors import ProjectError
from roost.proplet.file_modes import explain_unusable_folder
from roost.proplet.runtimes.program.attachment_store import AttachmentStore
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.project_records import (
    Decisions,
    ProjectRecord,
    ReceivedProjects,
)
from roost.protocol.task.projects import ProjectState, ProjectStatus

MAX_PENDING: Final = 16
"""The number of stored versions that are not installed."""
MAX_VERSIONS: Final = 8
"""The number of installed versions of one project."""
_Model = TypeVar("_Model", bound=BaseModel)


class ProjectStore:
    """The projects that a proplet has received, and its owner's decisions about them.

    Attributes:
        root: The folder.
        attachments: The projects' large files.
        records_file: The file with the received projects.
        decisions_file: The file with the owner's decisions.
    """

    def __init__(self, state_dir: Path) -> None:
        """Locate the store in a proplet's state folder, without creating it."""
        self.root = state_dir.absolute() / "projects"
        self.attachments = AttachmentStore(self.root / "attachments")
        self.records_file = self.root / "received.json"
        # Outside `root`, which an owner who uses sudo would otherwise create for the wrong user.
        self.decisions_file = state_dir.absolute() / "project-decisions.json"
        self._lock = threading.Lock()

    def bundle_file(self, digest: str) -> Path:
        """Return the path of a project's archive."""
        return self.root / f"{digest}.zip"

    def records(self) -> dict[str, ProjectRecord]:
        """Return the received projects by digest. Raise `ProjectError` if they are unreadable."""
        return dict(_read(self.records_file, ReceivedProjects).projects)

    def decisions(self) -> Decisions:
        """Return the owner's decisions. Raise `ProjectError` if they are unreadable."""
        return _read(self.decisions_file, Decisions)

    def entries(self) -> dict[str, ProjectEntry]:
        """Return the projects that may run now, by digest: none while a file is unreadable."""
        records, decisions = self._read_or_empty()
        return {
            digest: record.entry
            for digest, record in records.items()
            if record.entry is not None and decisions.approval_of(digest, record) is not None
        }

    def statuses(self) -> tuple[ProjectStatus, ...]:
        """Return the state of each project, for the proplet's presence."""
        records, decisions = self._read_or_empty()
        return tuple(
            ProjectStatus(
                name=record.name,
                digest=digest,
                state=(state := decisions.state_of(digest, record)).value,
                message=record.failure if state is ProjectState.FAILED else None,
                delivery=record.delivery,
                attachments=record.attachments
                if self.attachments.has(record.attachments)
                else None,
            )
            for digest, record in records.items()
        )

    @contextmanager
    def edit_records(self) -> Iterator[dict[str, ProjectRecord]]:
        """Yield the records for the proplet to change, then store them within their bounds."""
        with self._lock:
            records = self.records()
            before = list(records.items())
            yield records
            if list(records.items()) == before:
                return
            changed_last = dict(sorted(records.items(), key=lambda item: item not in before))
            for digest in _find_excess(changed_last, self.decisions()):
                del records[digest]
            content = ReceivedProjects(projects=records).model_dump_json(exclude_defaults=True)
            write_atomic(self.records_file, content.encode(), mode=0o644)
            for file in self.root.glob("*.zip"):
                if file.stem not in records:
                    file.unlink()

    def _read_or_empty(self) -> tuple[dict[str, ProjectRecord], Decisions]:
        try:
            return self.records(), self.decisions()
        except ProjectError:  # The installer logs it.
            return {}, Decisions()


def _find_excess(records: dict[str, ProjectRecord], decisions: Decisions) -> list[str]:
    """Return the oldest versions beyond the bounds. No request displaces an installed version."""
    installed, waiting = dict[str, list[str]](), list[str]()
    for digest, record in records.items():
        (installed.setdefault(record.name, []) if record.entry else waiting).append(digest)
    waiting.sort(key=lambda d: decisions.state_of(d, records[d]) is ProjectState.INSTALLING)
    superseded = (digest for versions in installed.values() for digest in versions[:-MAX_VERSIONS])
    return [*waiting[:-MAX_PENDING], *superseded]


def _read(file: Path, kind: type[_Model]) -> _Model:
    try:
        if file.stat().st_mode & stat.S_IWOTH and sys.platform != "win32":
            raise ProjectError(
                explain_unusable_folder(file) or f"{file} is world-writable; run `chmod o-w` on it"
            )
        return cast("_Model", _parse(kind, file.read_bytes()))
    except FileNotFoundError:
        return kind()
    except OSError as error:
        raise ProjectError(f"cannot read {file}: {error.strerror}") from error
    except ValidationError:
        raise ProjectError(f"{file} is damaged; delete it, and approve projects again") from None


@lru_cache(maxsize=4)  # A running project checks its approval ten times a second.
def _parse(kind: type[BaseModel], content: bytes) -> BaseModel:
    return kind.model_validate_json(content)
