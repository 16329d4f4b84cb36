"""The `projects` folder of a proplet's state."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.consent.site_trust import TRUST_FILE_NAME, read_site_trust
from roost.proplet.runtimes.program.attachment_store import AttachmentStore
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.project_records import (
    Approval,
    Decisions,
    ProjectRecord,
    ReceivedProjects,
)
from roost.proplet.runtimes.stored_files import read_stored
from roost.protocol.task.projects import ProjectState, ProjectStatus

MAX_PENDING: Final = 16
"""The number of stored versions that are not installed."""
MAX_VERSIONS: Final = 8
"""The number of installed versions of one project."""
_REPAIR: Final = "approve projects again"


class ProjectStore:
    """The projects that a proplet has received, and its owner's decisions about them.

    Attributes:
        root: The folder.
        attachments: The projects' large files.
        records_file: The file with the received projects.
        decisions_file: The file with the owner's decisions.
        trust_file: The file with the owner's trust in the site.
    """

    def __init__(self, state_dir: Path) -> None:
        """Locate the store in a proplet's state folder, without creating it."""
        self.root = state_dir.absolute() / "projects"
        self.attachments = AttachmentStore(self.root / "attachments")
        self.records_file = self.root / "received.json"
        # Outside `root`, which an owner who uses sudo would otherwise create for the wrong user.
        self.decisions_file = state_dir.absolute() / "project-decisions.json"
        self.trust_file = state_dir.absolute() / TRUST_FILE_NAME
        self._lock = threading.Lock()

    def bundle_file(self, digest: str) -> Path:
        """Return the path of a project's archive."""
        return self.root / f"{digest}.zip"

    def records(self) -> dict[str, ProjectRecord]:
        """Return the received projects by digest. Raise `ProjectError` if they are unreadable."""
        return dict(read_stored(self.records_file, ReceivedProjects, _REPAIR).projects)

    def decisions(self) -> Decisions:
        """Return the owner's decisions. Raise `ProjectError` if they are unreadable."""
        decisions = read_stored(self.decisions_file, Decisions, _REPAIR)
        trust = read_site_trust(self.trust_file.parent)
        approval = Approval(no_sandbox=trust.no_sandbox, at=trust.at) if trust.trusted else None
        return decisions.model_copy(update={"site_trust": approval})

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
                withdrawn=(state is ProjectState.REJECTED and digest in decisions.withdrawn)
                or None,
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
