"""A guest's private, writable root directory, which starts as a copy of its inputs (GUEST-103)."""

import shutil
from pathlib import Path, PurePosixPath
from typing import Final

from roost.proplet.errors import InputUnavailableError
from roost.proplet.guest.untrusted_dirs import MAX_DEPTH, MAX_ENTRIES, remove_tree

ROOT_ARCHIVE: Final = "root.tar"


def create_root(root: Path, inputs: Path | None, max_bytes: int) -> None:
    """Create the directory with ``tmp``, the inputs and the contents of the input ``root.tar``.

    Raises:
        InputUnavailableError: If the archive is invalid or too large.
    """
    remove_tree(root)
    root.mkdir(parents=True)
    files = [] if inputs is None else list(inputs.iterdir())
    for file in sorted(files, key=lambda file: file.name == ROOT_ARCHIVE):
        if file.name == ROOT_ARCHIVE:
            _extract(file, root, max_bytes)
        else:
            shutil.copyfile(file, root / file.name)
    if not (root / "tmp").exists():
        (root / "tmp").mkdir()


def _extract(file: Path, root: Path, max_bytes: int) -> None:
    import tarfile  # noqa: PLC0415 - few tasks have an archive

    try:
        with tarfile.open(file, "r:") as archive:
            for count, member in enumerate(archive, 1):
                max_bytes -= max(0, member.size)
                if count > MAX_ENTRIES or max_bytes < 0:
                    raise _invalid(f"it exceeds out_mb or {MAX_ENTRIES} files")
                target = _target(root, member.name)
                if member.isdir():
                    target.mkdir(parents=True, exist_ok=True)
                elif member.isfile() and (content := archive.extractfile(member)):
                    target.parent.mkdir(parents=True, exist_ok=True)
                    with target.open("xb") as copy:
                        shutil.copyfileobj(content, copy)
                else:
                    raise _invalid(f"{member.name!r:.100} is a link or a device; use `tar -h`")
    except tarfile.TarError as error:
        raise _invalid(f"it is not an intact, uncompressed tar archive ({error})") from None
    except (FileExistsError, NotADirectoryError) as error:
        raise _invalid(f"{Path(error.filename).name!r:.100} conflicts with another file") from None


def _target(root: Path, name: str) -> Path:
    parts = PurePosixPath(name.lstrip("/")).parts
    target = root.joinpath(*parts)
    if len(parts) > MAX_DEPTH or not target.resolve().is_relative_to(root.resolve()):
        raise _invalid(f"{name!r:.100} is outside the directory, or nested too deeply")
    return target


def _invalid(problem: str) -> InputUnavailableError:
    return InputUnavailableError(f"cannot extract {ROOT_ARCHIVE}: {problem}")
