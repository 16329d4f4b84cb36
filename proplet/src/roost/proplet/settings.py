"""Settings of a proplet, read from the environment with the prefix ``ROOST_``."""

import json
import os
from pathlib import Path
from typing import Annotated, Any, Final

from pydantic import BeforeValidator, Field
from pydantic_settings import NoDecode
from roost.chassis.settings import ServiceSettings
from roost.images.settings import RegistrySettings
from roost.proplet.cgroup import processors
from roost.protocol.task.presence import ImageSource
from roost.updater import NOBODY
from roost.wire.ids import Id

_MOST_SLOTS: Final = 64


def _pairs(value: Any) -> Any:
    """Parse labels given as ``room=attic,camera=yes`` or as a JSON object."""
    if not isinstance(value, str):
        return value
    if value.lstrip().startswith("{"):
        return json.loads(value)
    pairs = [pair.partition("=") for pair in value.split(",") if pair.strip()]
    if not all(separator for _, separator, _ in pairs):
        raise ValueError("write labels as name=value,name=value")
    return {name.strip(): text.strip() for name, _, text in pairs}


def _paths(value: Any) -> Any:
    return [part for part in value.split(os.pathsep) if part] if isinstance(value, str) else value


def _keys(value: Any) -> Any:
    return () if value == NOBODY else _paths(value)


class PropletSettings(RegistrySettings, ServiceSettings):
    """The settings of a proplet."""

    proplet_id: Id = Field(description="this proplet's id, its client id at the broker as well")
    labels: Annotated[dict[Id, str], NoDecode, BeforeValidator(_pairs)] = Field(
        default_factory=dict, description="labels for selectors: name=value,name=value"
    )
    slots: int = Field(
        default_factory=lambda: min(processors(), _MOST_SLOTS),
        ge=1,
        le=_MOST_SLOTS,
        description="tasks that run at once; default: one per processor",
    )
    data_dir: Path | None = Field(
        default=None, description="each folder in it is a data mount of its name; default: none"
    )
    mount_rules: Path | None = Field(
        default=None,
        description="who may read the data mounts; default: mounts.toml in the data folder",
    )
    programs: Annotated[tuple[Path, ...], NoDecode, BeforeValidator(_paths)] = Field(
        default=(),
        description="files with the programs that this device's owner allows, joined by ':'; the "
        "first one that names a program counts; default: programs.toml in the data folder",
    )
    guests: bool = Field(
        default=True,
        description="whether tasks may run WebAssembly guests, and not only those programs",
    )
    threads: int | None = Field(
        default=None,
        ge=1,
        description="threads that a program computes with (its OMP_NUM_THREADS), for several "
        "proplets on one machine; default: one per processor, as most libraries choose",
    )
    shard: str | None = Field(
        default=None,
        description="which part of this machine's data programs take, such as 2/3, where it plays "
        "several proplets; they get it as ROOST_SHARD",
    )
    slowdown: float = Field(
        default=1.0,
        ge=1,
        le=1000,
        description="play a device that is so many times slower: what a task made is held back",
    )
    images_dir: Path | None = Field(
        default=None, description="folder of fetched images; default: images in the state folder"
    )
    file_images: Annotated[tuple[Path, ...], NoDecode, BeforeValidator(_paths)] = Field(
        default=(), description="folders whose files may be file: images, joined by ':'"
    )
    image_source: ImageSource = Field(
        default=ImageSource.REGISTRY,
        description="where oci:// images come from: 'registry', or 'broker' for a device that "
        "reaches nothing else; then the manager offers them there",
    )
    image_keys: Annotated[tuple[Path, ...], NoDecode, BeforeValidator(_paths)] = Field(
        default=(),
        description="public keys (PEM, as cosign.pub), joined by ':'; if any, every image must be "
        "signed by one of them",
    )
    site_keys: Annotated[tuple[Path, ...] | None, NoDecode, BeforeValidator(_keys)] = Field(
        default=None,
        description="public keys (PEM, as cosign.pub), joined by ':', whose signature is the "
        "site's: for new versions of Roost, and for scripts where programs.toml allows them; none: "
        "nobody's; default: the site's authority",
    )
    telemetry_s: float = Field(default=10.0, gt=0, le=20, description="seconds between samples")
    keep_mb: int = Field(
        default=1024,
        ge=0,
        description="MiB that guests may keep on this device from one task to the next, all "
        "together",
    )
    personal: bool = Field(
        default=False,
        description="whether this is somebody's own computer, as `roost work` says: it rests on "
        "battery, and takes no new version of Roost from the site",
    )
    on_battery: bool = Field(
        default=False, description="whether a personal computer takes tasks on battery, too"
    )
    idle_s: float = Field(
        default=0.0,
        ge=0,
        description="after so many seconds without work most memory is given back; the next task "
        "then starts a second later; 0: never. Boards that join get 300",
    )
    log_mb: int = Field(
        default=32,
        ge=0,
        description="MiB of this device's disk for what programs print, for `roost task logs`; 0: "
        "nothing is kept",
    )

    @property
    def images(self) -> Path:
        """The directory of the image cache."""
        return self.images_dir or self.state_dir / "images"
