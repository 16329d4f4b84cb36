"""The arguments, attachments and grants with which a project's process starts for a task."""

import os
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from roost.projects.errors import ProjectError
from roost.proplet.errors import ImageRefusedError, ImageUnavailableError
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.network_settings import stage_network_settings
from roost.proplet.runtimes.program.project_records import Approval
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.program.sandbox import find_bubblewrap

if TYPE_CHECKING:
    from roost.projects.manifest import ProjectManifest


@dataclass(frozen=True)
class ProjectLaunch:
    """The settings of a project's process. A task with other settings needs another process.

    Attributes:
        args: The script's arguments.
        view: The folder with the project's attachments, or None.
        has_proxy_password: Whether the owner granted the proxy's password.
        has_public_seeds: Whether the owner allowed public seeds for this project.
        models: The names of the base models in `view`.
        may_lack_sandbox: Whether the owner lets the process run without a sandbox.
    """

    args: tuple[str, ...]
    view: Path | None
    has_proxy_password: bool
    has_public_seeds: bool = False
    models: tuple[str, ...] = ()
    may_lack_sandbox: bool = False

    def stage_network(self, entry: ProjectEntry, folder: Path) -> dict[str, str]:
        """Return the variables for the project's network access, with their files in `folder`."""
        if entry.network:
            return stage_network_settings(os.environ, folder, with_password=self.has_proxy_password)
        # Otherwise Hugging Face's libraries retry for minutes.
        return {} if find_bubblewrap() is None else {"HF_HUB_OFFLINE": "1"}


def plan_launch(
    store: ProjectStore, entry: ProjectEntry, digest: str, run: RunRequest
) -> ProjectLaunch:
    """Check a task against its project's approved manifest.

    Raises:
        ImageRefusedError: If the approval does not cover the task's arguments.
        ImageUnavailableError: If the project's stored files are damaged.
    """
    try:
        manifest, record = _read_manifest(entry.bundle, digest), store.records().get(digest)
        view = store.attachments.open_view(manifest.attachments) if manifest.attachments else None
        approval = store.decisions().approval_of(digest, record) if record else None
    except (ProjectError, FileNotFoundError) as error:
        raise ImageUnavailableError(f"project {entry.project}: {error}") from None
    args = () if manifest.launcher else tuple(run.args)
    if manifest.arguments is not None:
        try:
            args = manifest.arguments.for_task(run.args, run.env)
        except ProjectError as error:
            raise ImageRefusedError(f"project {entry.project}: {error}") from None
    approval = approval or Approval()
    models = (
        tuple(r.name for r in manifest.attachments.repositories) if manifest.attachments else ()
    )
    return ProjectLaunch(
        args, view, approval.proxy_password, approval.public_seeds, models, approval.no_sandbox
    )


@lru_cache(maxsize=4)
def _read_manifest(bundle: str, digest: str) -> "ProjectManifest":
    from roost.projects.bundle import read_bundle  # noqa: PLC0415 - most devices get no project

    return read_bundle(Path(bundle), digest).manifest
