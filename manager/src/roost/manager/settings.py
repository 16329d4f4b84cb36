"""The manager's settings."""

from pathlib import Path

from pydantic import Field, SecretStr
from roost.chassis.alerts.settings import AlertSettings
from roost.images.settings import RegistrySettings
from roost.manager.binding_layers import BindingLayers
from roost.manager.core.changes import MAX_TASKS


class ManagerSettings(RegistrySettings, AlertSettings):
    """Configuration of the manager."""

    durable_files = ("images/*", "inputs/*", "task-blobs/*")

    state_dir: Path = Field(
        default=Path(".roost/manager"), description="folder in which the manager stores its state"
    )
    workloads: Path = Field(
        default=Path("workloads"), description="folder of the workload bindings (*.toml)"
    )
    builtin_workloads: Path | None = Field(
        default=None,
        description="folder of built-in bindings that those of ROOST_WORKLOADS are added to; "
        "`roost up` sets it",
    )
    max_tasks: int = Field(
        default=MAX_TASKS,
        ge=1,
        description="maximum number of unfinished tasks; further launches are rejected",
    )
    start_window: int = Field(
        default=100,
        ge=0,
        description="maximum number of unanswered start requests, so that the replies fit a "
        "broker's queue of 1,000 messages; 0, which `roost up` sets for its own broker, is "
        "unlimited and faster",
    )
    watched_certificates: str = Field(
        default="",
        description="PEM files whose expiry is reported as a problem, separated as in PATH; "
        "`roost up` sets it",
    )
    watched_backups: str = Field(
        default="",
        description="folder whose lack of a daily backup is reported as a problem; `roost up "
        "--backups` sets it",
    )
    watched_services: str = Field(
        default="",
        pattern=r"^([a-z][a-z-]{0,31}(,[a-z][a-z-]{0,31})*)?$",
        description="comma-separated services that are reported as a problem while they do not "
        "respond; default: each service that has run on the site; `roost up` sets it",
    )
    forwarder_username: str | None = Field(
        default=None,
        description="username of the forwarding connection; default: the manager's username plus "
        "-fwd",
    )
    forwarder_password: SecretStr | None = Field(
        default=None,
        description="password of the forwarding connection; default: the manager's password",
    )

    @property
    def site_services(self) -> tuple[str, ...] | None:
        """The services that the site must run, or None if they are not listed."""
        return tuple(self.watched_services.split(",")) if self.watched_services else None

    @property
    def binding_layers(self) -> BindingLayers:
        """The folders that bindings are read from."""
        return BindingLayers(self.workloads, self.builtin_workloads)
