"""Roost releases that a site's server offers to its devices.

A device that can update itself lists `UPDATE` among its programs. A task that runs this program is
a service that pins the device to one version: the one described in the task's `RELEASE_FILE` or,
without that file, the one that was running when the variable `MARK` first had its current value.

Devices of every release since 0.2.0 must understand this task, so its format never changes.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, Final

from pydantic import Field, StringConstraints
from roost.protocol.task.field_types import FileName, ShortText
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.blob import MAX_BLOB_BYTES
from roost.wire.ids import Sha256
from roost.wire.message import Message, MessagePart

UPDATE: Final = "roost-update"
UPDATE_IMAGE: Final = PROGRAM_SCHEME + UPDATE
RELEASE_FILE: Final = "release.json"
SIGNATURE_FILE: Final = "release.sig"
MARK: Final = "MARK"
PYTHON: Final = "python-"
"""Prefix of the runtime that gives a device's Python version, such as ``python-3.11``."""
OWNER: Final = "operator"
"""The owner of the blobs that hold a release's packages."""

ReleaseName = Annotated[
    str, StringConstraints(pattern=r"^[A-Za-z0-9][A-Za-z0-9.+_-]{0,63}$", max_length=64)
]


class Package(MessagePart):
    """A Python package, as a zip archive of its files in `site-packages`."""

    name: FileName
    sha256: Sha256
    size: int = Field(ge=0, le=MAX_BLOB_BYTES)


class Release(Message):
    """A Roost version, with all the packages that it needs on each platform."""

    release: ReleaseName = Field(
        description="release name, which devices report as the version that they run"
    )
    builds: dict[ShortText, tuple[Package, ...]] = Field(
        description="packages by Python version and architecture, such as `python-3.11 aarch64`"
    )


def platform_build_key(runtimes: Iterable[str], arch: str | None) -> str | None:
    """Return the release build key for a device's Python and CPU, or None if either is unknown."""
    python = next((runtime for runtime in runtimes if runtime.startswith(PYTHON)), None)
    return None if python is None or arch is None else f"{python} {arch}"


def packages_of(builds: Mapping[str, tuple[Package, ...]]) -> set[Package]:
    """Return the distinct Python packages across all platform builds of a Roost release."""
    return {package for build in builds.values() for package in build}
