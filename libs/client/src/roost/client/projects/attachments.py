"""Collecting the base models and large files that a project declares (PROJ-060)."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePath

from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import UsageError
from roost.client.projects.hub_models import HubModel, locate_model
from roost.client.projects.selection import exclusion_reason
from roost.client.state.service_faults import Notify
from roost.projects.attachments import (
    MAX_ATTACHMENTS,
    AttachedFile,
    Attachments,
    Repository,
    format_size,
)
from roost.projects.bundle import check_attachments
from roost.projects.errors import ProjectError


@dataclass(frozen=True)
class LocalAttachments:
    """A project's attachments, and their files on the author's machine by SHA-256."""

    manifest: Attachments
    paths: Mapping[str, Path]

    def describe(self) -> Iterator[str]:
        """Yield lines that list what is sent besides the bundle."""
        for model in self.manifest.repositories:
            names = ", ".join(file.path for file in model.files)
            yield f"model {model.name} at {model.commit[:12]} ({format_size(model.files)}): {names}"
        if files := self.manifest.files:
            yield f"large files ({format_size(files)}): {', '.join(file.path for file in files)}"


def find_large_files(folder: Path, patterns: Sequence[str], packed: Collection[str]) -> list[str]:
    """Return the unpacked files that the patterns name, even ignored ones, but no secrets.

    Raises:
        ProjectError: If a pattern matches nothing, leaves the folder, or matches too much.
    """
    names = set[str]()
    for pattern in patterns:
        if (path := PurePath(pattern)).anchor or ".." in path.parts or not path.parts:
            raise ProjectError(f"`large_files` must be inside the project, got {pattern!r}")
        is_matched = False
        for match in folder.glob(pattern):
            for file in filter(Path.is_file, match.rglob("*") if match.is_dir() else [match]):
                name = file.relative_to(folder).as_posix()
                if "/." not in f"/{name}" and not exclusion_reason(name, is_included=True):
                    is_matched = True
                    names.add(name)
                    _check_count(len(names), "`large_files`")
        if not is_matched:
            raise ProjectError(
                f"{pattern!r} in `large_files` matches no file, other than hidden or secret ones"
            )
    return sorted(names.difference(packed))


def collect_attachments(
    folder: Path, large_files: Sequence[str], models: Sequence[HubModel], note: Notify
) -> LocalAttachments | None:
    """Locate and hash a project's attachments. Return None if it has none.

    Raises:
        UsageError: If one is unavailable, or a device would refuse it.
    """
    if not (large_files or models):
        return None
    paths = dict[str, Path]()

    def attach(name: str, path: Path) -> AttachedFile:
        paths[digest := file_sha256(path)] = path.resolve()
        return AttachedFile(path=name, sha256=digest, size=path.stat().st_size)

    def attach_model(model: HubModel) -> Repository:
        commit, found = locate_model(model, note)
        _check_count(len(found), model.name)
        files = tuple(attach(name, path) for name, path in found.items())
        return Repository(name=model.name, revision=model.revision, commit=commit, files=files)

    try:
        manifest = Attachments(
            files=tuple(attach(name, folder / name) for name in large_files),
            repositories=tuple(map(attach_model, models)),
        )
        check_attachments(manifest)
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot pack {folder}: {error}") from None
    return LocalAttachments(manifest, paths)


def _check_count(count: int, subject: str) -> None:
    if count > MAX_ATTACHMENTS:
        raise ProjectError(f"{subject} has more than {MAX_ATTACHMENTS} files; select fewer")
