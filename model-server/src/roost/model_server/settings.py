"""Settings of the model server, read from the environment with the prefix ``ROOST_``."""

from pathlib import Path

from pydantic import Field
from roost.chassis.alerts.settings import AlertSettings
from roost.model_server.core.limits import RetentionLimits


class ModelServerSettings(AlertSettings):
    """The model server's settings."""

    durable_files = ("models/*", "incoming/*")

    state_dir: Path = Field(
        default=Path(".roost/model-server"), description="directory for the model server's state"
    )
    keep_versions: int = Field(
        default=50,
        ge=1,
        le=100_000,
        description="number of newest versions to retain per model, in addition to the best, "
        "version 0 and those in use",
    )
    keep_gb: float = Field(
        default=10,
        gt=0,
        le=1_000_000,
        description="disk space in GB for the versions of one model; older ones are deleted first, "
        "but never the newest three, the best, version 0 or those in use",
    )
    retained_mb: int = Field(
        default=100,
        ge=0,
        description="broker memory in MB for the newest versions above 1 MB; all others are served "
        "on demand",
    )
    retain_all_versions: bool | None = Field(
        default=None,
        description="also retain every version up to 64 MiB in the broker, for clients that cannot "
        "request models; the last value is remembered, and is initially true only after an upgrade",
    )

    @property
    def limits(self) -> RetentionLimits:
        """The retention settings, with sizes in bytes."""
        return RetentionLimits(
            self.keep_versions,
            round(self.keep_gb * 10**9),
            self.retained_mb * 10**6,
            self.retain_all_versions,
        )
