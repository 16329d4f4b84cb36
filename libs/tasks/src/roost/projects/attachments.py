"""Attachments: large files and Hugging Face repositories that a manifest names by digest."""

import hashlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Annotated, Final

from pydantic import BaseModel, ConfigDict, Field, StringConstraints
from roost.protocol.task.projects import Digest
from roost.wire.blob import MAX_BLOB_BYTES

MAX_ATTACHMENTS: Final = 500
CODE_SUFFIXES: Final = (".py", ".pyw", ".sh", ".yaml", ".yml", ".toml")
"""The files that an owner must be able to read in a review, and that are never attached."""
PICKLE_SUFFIXES: Final = (".bin", ".pt", ".pth", ".ckpt", ".pkl", ".pickle", ".joblib")
_PART: Final = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,95}"
RepositoryName = Annotated[str, StringConstraints(pattern=rf"^({_PART}/)?{_PART}$")]
Revision = Annotated[str, StringConstraints(pattern=rf"^({_PART}/){{0,3}}{_PART}$")]


class _Strict(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class AttachedFile(_Strict):
    """A file's relative POSIX path, SHA-256 and size in bytes."""

    path: str
    sha256: Digest
    size: int = Field(ge=0, le=MAX_BLOB_BYTES)


class Repository(_Strict):
    """The files of one commit on the Hugging Face Hub, to which `main` and `revision` resolve."""

    name: RepositoryName
    revision: Revision = "main"
    commit: Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{40}$")]
    files: tuple[AttachedFile, ...] = Field(max_length=MAX_ATTACHMENTS)

    @property
    def folder(self) -> str:
        """The repository's folder in a view, as the Hub's cache names it."""
        return f"hub/models--{self.name.replace('/', '--')}"


class Attachments(_Strict):
    """The files that a project needs besides its bundle (PROJ-060).

    A *view* is a folder that holds them under the names by which the project reads them.

    Attributes:
        files: The files that appear in the project's folder.
        repositories: The repositories that appear in its Hugging Face cache.
    """

    files: tuple[AttachedFile, ...] = Field(default=(), max_length=MAX_ATTACHMENTS)
    repositories: tuple[Repository, ...] = Field(default=(), max_length=16)

    @property
    def digest(self) -> str:
        """The SHA-256 of all names and contents."""
        return hashlib.sha256(self.model_dump_json().encode()).hexdigest()

    def walk(self) -> Iterator[tuple[str, AttachedFile]]:
        """Yield each file with its path in a view."""
        yield from ((f"files/{file.path}", file) for file in self.files)
        for repository in self.repositories:
            for file in repository.files:
                yield f"{repository.folder}/snapshots/{repository.commit}/{file.path}", file

    def create_view(self, view: Path, link: Callable[[str, Path], object]) -> None:
        """Create a view. `link` makes the content with a SHA-256 appear at a path."""
        view.mkdir(parents=True)
        for name, file in self.walk():
            (view / name).parent.mkdir(parents=True, exist_ok=True)
            link(file.sha256, view / name)
        for repository in self.repositories:
            for revision in ("main", repository.revision):
                reference = view / repository.folder / "refs" / revision
                reference.parent.mkdir(parents=True, exist_ok=True)
                reference.write_text(repository.commit, encoding="ascii")

    def link_files(self, view: Path, project: Path) -> None:
        """Make the large files of a view appear in a newly unpacked project."""
        for file in self.files:
            path, target = project / file.path, view / "files" / file.path
            path.parent.mkdir(parents=True, exist_ok=True)
            try:
                path.symlink_to(target)
            except OSError:  # On Windows, symbolic links need a privilege.
                path.hardlink_to(target)

    def environment(self, view: Path) -> dict[str, str]:
        """Return the variables with which Hugging Face's libraries load only from a view."""
        if not self.repositories:
            return {}
        return {"HF_HUB_CACHE": str(view / "hub"), "HF_HUB_OFFLINE": "1"}


def format_size(files: Iterable[AttachedFile]) -> str:
    """Return the total size of files, for people."""
    size = sum(file.size for file in files)
    return f"{size / 2**20:,.1f} MiB" if size >= 2**20 else f"{size:,} bytes"
