"""Settings of a proplet, read from the environment with the prefix ``ROOST_``."""

import json
from pathlib import Path
from typing import Annotated, Any, Final

from pydantic import BeforeValidator, Field, SecretStr
from roost.chassis.settings import PathList, ServiceSettings, split_paths
from roost.images.settings import RegistrySettings
from roost.proplet.cgroup import cpu_count
from roost.protocol.task.presence import ImageSource
from roost.updater import NO_SITE_KEYS
from roost.wire.ids import Id

_MAX_SLOTS: Final = 64


def _pairs(value: Any) -> Any:
    """Parse labels given as ``room=attic,camera=yes`` or as a JSON object."""
    if not isinstance(value, str):
        return value
    if value.lstrip().startswith("{"):
        return json.loads(value)
    pairs = [pair.partition("=") for pair in value.split(",") if pair.strip()]
    if not all(separator for _, separator, _ in pairs):
        raise ValueError("labels must have the form name=value,name=value")
    return {name.strip(): text.strip() for name, _, text in pairs}


def _keys(value: Any) -> Any:
    return () if value == NO_SITE_KEYS else split_paths(value)


class PropletSettings(RegistrySettings, ServiceSettings):
    """The settings of a proplet."""

    proplet_id: Id = Field(description="this proplet's id, also used as its MQTT client id")
    labels: Annotated[dict[Id, str], BeforeValidator(_pairs)] = Field(
        default_factory=dict, description="labels for selectors: name=value,name=value"
    )
    slots: int = Field(
        default_factory=lambda: min(cpu_count(), _MAX_SLOTS),
        ge=1,
        le=_MAX_SLOTS,
        description="maximum number of concurrent tasks; default: one per processor",
    )
    data_dir: Path | None = Field(
        default=None, description="directory whose subdirectories are the datasets; default: none"
    )
    mount_rules: Path | None = Field(
        default=None,
        description="file of data access rules; default: mounts.toml in the data directory",
    )
    programs: PathList = Field(
        default=(),
        description="files that list the owner-approved programs, separated by ':'; the first "
        "definition of a program wins; default: programs.toml in the data directory",
    )
    package_index: SecretStr | None = Field(
        default=None,
        description="URL of the index from which the dependencies of approved projects are "
        "installed; default: the one in uv's settings, or PyPI",
    )
    environments_mb: int = Field(
        default=20_480, ge=1, description="disk space in MiB for the dependencies of projects"
    )
    guests: bool = Field(
        default=True,
        description="whether tasks may run WebAssembly guests as well as approved programs",
    )
    threads: int | None = Field(
        default=None,
        ge=1,
        description="compute threads per program (OMP_NUM_THREADS), for running several "
        "proplets on one machine; default: the library's choice, usually one per processor",
    )
    shard: str | None = Field(
        default=None,
        description="this proplet's data partition, such as 2/3, when one machine simulates "
        "several proplets; passed to programs as ROOST_SHARD",
    )
    built_in: bool = Field(
        default=False,
        description="whether this is one of the server's own proplets (set by `roost up`), which "
        "a project leaves out if it lacks the dataset",
    )
    public_seeds: bool = Field(
        default=False,
        description="whether programs may use random seeds that the server can compute, to "
        "reproduce a simulation; `roost up` sets it, except with --upstream",
    )
    trust_site: bool = Field(
        default=False,
        description="whether any program may read the datasets that have no terms of their own; "
        "`roost up` and the Compose files set it, and `roost device trust` overrides it",
    )
    slowdown: float = Field(
        default=1.0,
        ge=1,
        le=1000,
        description="simulate a device this many times slower by delaying task results",
    )
    images_dir: Path | None = Field(
        default=None, description="image cache directory; default: images in the state directory"
    )
    compiled_dir: Path | None = Field(
        default=None,
        description="compiled guest cache, which proplets can share; default: the image cache",
    )
    file_images: PathList = Field(
        default=(), description="directories from which file: images are allowed, separated by ':'"
    )
    image_source: ImageSource = Field(
        default=ImageSource.REGISTRY,
        description="source of oci:// images: 'registry', or 'broker' to fetch them through the "
        "manager on a device that can reach only the broker",
    )
    image_keys: PathList = Field(
        default=(),
        description="public keys (PEM, as cosign.pub), separated by ':'; if set, every image must "
        "be "
        "signed by one of them",
    )
    site_keys: Annotated[tuple[Path, ...] | None, BeforeValidator(_keys)] = Field(
        default=None,
        description="public keys (PEM, as cosign.pub), separated by ':', trusted to sign Roost "
        "releases and, where programs.toml allows them, scripts; 'none' trusts no signer; "
        "default: the site's certificate authority (CA)",
    )
    telemetry_s: float = Field(
        default=10.0, gt=0, le=20, description="telemetry interval in seconds"
    )
    layers_mb: int = Field(
        default=51_200,
        ge=1,
        description="total size limit in MiB for the checkpoints, logs and caches of projects",
    )
    keep_mb: int = Field(
        default=1024,
        ge=0,
        description="total size limit in MiB for the storage that guests retain between tasks, "
        "and the limit for the `HOME` of each service",
    )
    personal: bool = Field(
        default=False,
        description="whether this is a personal computer (set by `roost work`), which pauses on "
        "battery power and does not accept Roost updates from the site",
    )
    on_battery: bool = Field(
        default=False, description="whether a personal computer also accepts tasks on battery power"
    )
    idle_s: float = Field(
        default=0.0,
        ge=0,
        description="seconds without work after which the proplet frees most of its memory, "
        "delaying the next task by about a second; 0 disables this. Enrollment sets it to 300",
    )
    spool_mb: int = Field(
        default=64,
        ge=1,
        description="disk space in MiB for stream output that waits for an unreachable broker",
    )
    log_mb: int = Field(
        default=32,
        ge=0,
        description="disk space in MiB for the program output that `roost task logs` shows; "
        "0 disables the log",
    )

    @property
    def images(self) -> Path:
        """The directory of the image cache."""
        return self.images_dir or self.state_dir / "images"

    @property
    def compiled(self) -> Path:
        """The directory of the compiled guest cache."""
        return self.compiled_dir or self.images
