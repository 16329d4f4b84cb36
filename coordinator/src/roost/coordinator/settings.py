"""Settings of the coordinator, read from the environment with the prefix ``ROOST_``."""

from pathlib import Path

from pydantic import Field
from roost.chassis.alerts.settings import AlertSettings
from roost.coordinator.core.round.retry_limits import DEFAULT_RETRY_PAUSE_S


class CoordinatorSettings(AlertSettings):
    """The coordinator's settings."""

    durable_files = ("spool/[!.]*/*", "models/*", "models/states/*")

    state_dir: Path = Field(
        default=Path(".roost/coordinator"), description="directory for the coordinator's state"
    )
    keep_rounds: int = Field(
        default=200, ge=1, le=100_000, description="number of finished rounds to retain in full"
    )
    keep_updates: int = Field(
        default=5,
        ge=0,
        le=10_000,
        description="number of finished rounds whose updates are kept on disk",
    )
    keep_mb: int = Field(
        default=2000,
        ge=0,
        description="disk space in MB for each of: updates, cached models and strategy states of "
        "finished rounds; the last round's are kept even if they are larger",
    )
    retry_pause_s: float = Field(
        default=DEFAULT_RETRY_PAUSE_S,
        ge=0,
        le=3600,
        description="seconds before a round retries a failed task; the second retry waits four "
        "times as long",
    )
    strategies: Path | None = Field(
        default=None, description="directory of custom aggregation strategies"
    )
    strategy_seed: str | None = Field(
        default=None,
        min_length=1,
        description="makes custom strategies' random numbers repeatable, and so unfit for privacy; "
        "`simulation` gives those of a simulation. Default: a new secret per round",
    )
    outcome_expiry_s: float = Field(
        default=604_800.0,
        ge=1,
        description="seconds until outcomes and final states expire from the broker",
    )
