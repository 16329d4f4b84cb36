"""Settings of the coordinator, read from the environment with the prefix ``ROOST_``."""

from pathlib import Path

from pydantic import Field
from roost.chassis.settings import StatefulServiceSettings
from roost.coordinator.core.round.retry_limits import DEFAULT_RETRY_PAUSE_S


class CoordinatorSettings(StatefulServiceSettings):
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
    alert_command: str | None = Field(
        default=None,
        description="shell command that sends the alerts about problems, and about candidates "
        "that are not promoted; it receives the text on stdin and in ROOST_ALERT",
    )
    alert_url: str | None = Field(
        default=None,
        pattern="^https?://",
        description="webhook URL that receives each alert by POST",
    )
    alert_after_min: float = Field(
        default=10.0, ge=1, description="minutes that a problem must last before its alert is sent"
    )
    alert_info: bool = Field(
        default=True,
        description="also send the alerts that need no action: a candidate that is rejected "
        "within noise of the incumbent",
    )
    outcome_expiry_s: float = Field(
        default=604_800.0,
        ge=1,
        description="seconds until outcomes and final states expire from the broker",
    )
