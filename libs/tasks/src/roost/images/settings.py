"""Registry client settings, read from ``ROOST_*`` environment variables."""

from pathlib import Path
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field
from roost.images.registry_options import RegistryOptions
from roost.wire.message import DEFER_BUILD


def _names(value: Any) -> Any:
    parts = value.split(",") if isinstance(value, str) else value
    return [part.strip() for part in parts if part.strip()]


class RegistrySettings(BaseModel):
    """The connection settings and size limits for registries.

    These are fields only. A subclass reads them from the environment if it also inherits from
    `roost.chassis.settings.EnvironmentSettings`.
    """

    model_config = ConfigDict(frozen=True, validate_default=True, defer_build=DEFER_BUILD)

    http_registries: Annotated[tuple[str, ...], BeforeValidator(_names)] = Field(
        default=(),
        description="comma-separated registries to contact over plain HTTP, in addition to "
        "loopback hosts",
    )
    registry_auth: Path | None = Field(
        default=None, description="registry credentials file, in the format of Docker's config.json"
    )
    registry_ca: Path | None = Field(
        default=None,
        description="PEM certificates to trust for registries, in addition to the system's",
    )
    images_max_mb: int = Field(
        default=512,
        ge=1,
        description="total size limit of cached images in MiB; the same limit applies "
        "separately to compiled images",
    )
    fetch_timeout_s: float = Field(
        default=30.0,
        gt=0,
        le=3600,
        description="timeout in seconds for an input, a chunk or a registry",
    )

    @property
    def max_image_bytes(self) -> int:
        """The maximum size of one image."""
        return self.images_max_mb * 1024**2

    @property
    def registry_access(self) -> RegistryOptions:
        """The registry connection options."""
        return RegistryOptions(
            self.fetch_timeout_s,
            plain_hosts=frozenset(self.http_registries),
            credentials=self.registry_auth,
            ca_file=self.registry_ca,
        )
