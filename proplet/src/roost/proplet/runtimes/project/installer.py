"""Installation of approved projects, which turns each into a program named by its digest."""

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from roost.chassis.background import PeriodicTask
from roost.chassis.logs import get_logger
from roost.projects.errors import MissingWheelsError, ProjectError
from roost.proplet.runtimes.program.config import GPU, ProjectEntry
from roost.proplet.runtimes.program.package_plans import PackagePlan
from roost.proplet.runtimes.program.project_records import (
    Approval,
    Decisions,
    ProjectRecord,
    Proposal,
)
from roost.proplet.runtimes.program.sandbox import sandbox_unavailable_reason
from roost.proplet.runtimes.program.sandbox_mounts import paths_to_expose
from roost.proplet.runtimes.project.inbox import ProjectInbox
from roost.protocol.task.projects import format_project

if TYPE_CHECKING:
    from roost.proplet.runtimes.project.environments import EnvironmentCache

MAX_INSTALLED: Final = 48
_POLL_S: Final = 0.5
_REPORT_POLLS: Final = 6
"""The number of polls within which the proplet's presence reports a change."""
_MAX_FAILURE_CHARS: Final = 500
_ADD_ON_FOLDERS: Final = ("/opt/", "/nix/", "/gnu/")


def _summarize(error: Exception) -> str:
    return str(error).encode("ascii", "replace").decode()[:_MAX_FAILURE_CHARS]


def _has_sandbox_changed(records: Iterable[ProjectRecord]) -> bool:
    """Return whether the sandbox has appeared or vanished since the records were refreshed."""
    recorded = {record.missing_sandbox for record in records}
    return any(cause != sandbox_unavailable_reason() for cause in recorded)


@dataclass
class ProjectInstaller:
    """A background job that makes the installed projects match the owner's decisions.

    Attributes:
        inbox: The receiver of projects, with their store.
        max_mb: The size limit of all environments, in MiB.
        index: The package index, or None for the one in uv's settings.
    """

    inbox: ProjectInbox
    max_mb: int
    index: str | None = None
    _settled: object = ({}, Decisions())
    _busy_polls: int = 0
    _fault: str | None = None

    @property
    def periodic_task(self) -> PeriodicTask:
        """The job that calls `poll`."""
        return PeriodicTask(_POLL_S, "projects", self.poll)

    @property
    def is_busy(self) -> bool:
        """Whether a change has yet to be handled or reported, so the proplet must not idle."""
        store = self.inbox.store
        with suppress(ProjectError):
            return (store.records(), store.decisions()) != self._settled or self._busy_polls > 0
        return False

    def poll(self) -> None:
        """Install what is approved, if the decisions or the received projects have changed."""
        store = self.inbox.store
        try:
            current = store.records(), store.decisions()
            if current != self._settled or _has_sandbox_changed(current[0].values()):
                self._busy_polls = _REPORT_POLLS
                with store.edit_records() as records:
                    records.update({d: self._refreshed(d, record) for d, record in records.items()})
                for digest, request in current[1].plan_requests.items():
                    if digest in records:
                        self._propose(digest, records[digest], request)
                for digest in reversed(records):
                    self._install_if_approved(digest)
            self._settled, self._fault = current, None
        except (OSError, ValueError) as error:
            if str(error) != self._fault:
                get_logger().error("projects.unavailable", why=str(error))
            self._fault = str(error)
        self._busy_polls = max(0, self._busy_polls - 1)

    def _refreshed(self, digest: str, record: ProjectRecord) -> ProjectRecord:
        """Verify a project's signers again, and drop an installation that is withdrawn or lost."""
        store, signers = self.inbox.store, self.inbox.find_signers(digest, record.signatures)
        record, entry = record.model_copy(update={"signers": signers}), record.entry
        approval = store.decisions().approval_of(digest, record)
        wrapper, missing = approval.wrapper if approval else (), sandbox_unavailable_reason()
        record = record.model_copy(update={"wrapper": wrapper, "missing_sandbox": missing})
        is_lost = entry is not None and not (
            Path(entry.folder).is_relative_to(store.root) and Path(entry.command[0]).exists()
        )
        if is_lost or approval is None:
            return record.model_copy(update={"entry": None, "attempted": None, "failure": None})
        return record

    def _propose(self, digest: str, record: ProjectRecord, request: Approval) -> None:
        """Plan a project's packages for the owner's review, once per request."""
        if record.proposal and record.proposal.request == request:
            return
        try:
            proposal = Proposal(request=request, plan=self._plan(digest, request, record.plan))
        except Exception as error:  # noqa: BLE001 - a wheel's metadata can be anything
            missing = error.names if isinstance(error, MissingWheelsError) else ()
            proposal = Proposal(request=request, failure=_summarize(error), missing_wheels=missing)
        with self.inbox.store.edit_records() as records, suppress(KeyError):
            records[digest] = records[digest].model_copy(update={"proposal": proposal})

    def _plan(self, digest: str, approval: Approval, preferred: PackagePlan | None) -> PackagePlan:
        from roost.projects.bundle import read_bundle  # noqa: PLC0415 - most devices get no project

        store = self.inbox.store
        manifest = read_bundle(store.bundle_file(digest), digest).manifest
        records, options = store.records().values(), approval.package_options
        known = (preferred, *(record.plan for record in records))
        taken = {
            Path(record.entry.folder)
            for record in records
            if record.entry and (record.attempted or approval).package_options != options
        }
        return self._environments().plan(manifest, approval, filter(None, known), taken)

    def _plan_approved(self, digest: str, record: ProjectRecord, approval: Approval) -> PackagePlan:
        """Return the plan to install: it has no package that the owner was not shown."""
        proposal, reviewed = record.proposal, None
        if proposal and proposal.request.package_options == approval.package_options:
            reviewed = proposal.plan if proposal.request.at <= approval.at else record.plan
        if reviewed and approval.plan not in (None, reviewed.digest):
            reviewed = None  # It was planned after the owner's command had ended.
        plan = self._plan(digest, approval, reviewed or record.plan)
        if approval.plan == plan.digest or not (approval.plan or reviewed):
            return plan
        # A later review may have replaced the approved plan.
        shown = {*(reviewed.requirements if reviewed else ()), *self._installed(record.name)}
        if new := [package for package in plan.packages if package.requirement not in shown]:
            raise ProjectError(
                "the owner was not shown these packages; review and approve the project "
                f"again to install {', '.join(package.name for package in new)}"
            )
        return plan

    def _installed(self, project: str) -> Iterator[str]:
        """Yield the requirements that were installed for the stored versions of a project."""
        for record in self.inbox.store.records().values():
            if record.name == project and record.plan:
                yield from record.plan.requirements

    def _environments(self) -> "EnvironmentCache":
        from roost.proplet.runtimes.project.environments import EnvironmentCache  # noqa: PLC0415

        return EnvironmentCache(self.inbox.store.root / "environments", self.max_mb, self.index)

    def _install_if_approved(self, digest: str) -> None:
        store = self.inbox.store
        if (record := store.records().get(digest)) is None:
            return
        approval = store.decisions().approval_of(digest, record)
        if approval is None or approval == record.attempted:
            return
        label, result = format_project(record.name, digest), dict[str, object](attempted=approval)
        try:
            plan = self._plan_approved(digest, record, approval)
            result |= {
                "entry": self._install(digest, approval, plan),
                "plan": plan,
                "failure": None,
            }
            get_logger().info("project.installed", project=label, packages=plan.digest)
        except Exception as error:  # noqa: BLE001 - a wheel's metadata can be anything
            result["failure"] = _summarize(error)
            get_logger().warning("project.install_failed", project=label, why=str(error))
        with store.edit_records() as records, suppress(KeyError):  # It may have been displaced.
            records[digest] = records[digest].model_copy(update=result)

    def _install(self, digest: str, approval: Approval, plan: PackagePlan) -> ProjectEntry:
        from roost.projects.bundle import read_bundle  # noqa: PLC0415 - most devices get no project
        from roost.proplet.runtimes.project import environments  # noqa: PLC0415

        store = self.inbox.store
        installed, bundle = store.entries(), store.bundle_file(digest)
        if len(installed.keys() - {digest}) >= MAX_INSTALLED:
            raise ProjectError(
                f"the limit of {MAX_INSTALLED} installed project versions is reached; remove some "
                "with `roost program remove`"
            )
        manifest = read_bundle(bundle, digest).manifest
        in_use = {Path(entry.folder) for entry in installed.values()}
        folder, needed = self._environments().prepare(plan, approval, in_use)
        store.root.chmod(0o711)  # Without a sandbox, the program's user passes through it.
        launcher = ("-m", manifest.launcher) if manifest.launcher else ()
        # Unlike the sandbox, a container has only its image's /opt.
        optional = sorted({p for p in needed if approval.wrapper and p.startswith(_ADD_ON_FOLDERS)})
        return ProjectEntry(
            command=(
                str(folder / environments.PYTHON),
                *(approval.runner or launcher),
                manifest.entry,
            ),
            folder=str(folder),
            env={"ROOST_PROJECT_DIGEST": f"sha256:{digest}", "ROOST_PACKAGES_DIGEST": plan.digest},
            read=(str(folder), *paths_to_expose(needed, folder), *optional),
            devices=(GPU,) if manifest.gpu else (),
            network=manifest.network,
            stay=bool(launcher) and not approval.runner and sys.platform == "linux",
            project=manifest.name,
            bundle=str(bundle),
            datasets=manifest.datasets,
        )
