"""The manager's settings."""

from pathlib import Path

from pydantic import Field, SecretStr
from roost.chassis.settings import ServiceSettings
from roost.images.settings import RegistrySettings
from roost.manager.binding_layers import BindingLayers
from roost.manager.core.changes import MAX_TASKS


class ManagerSettings(RegistrySettings, ServiceSettings):
    """Configuration of the manager."""

    state_dir: Path = Field(
        default=Path(".roost/manager"), description="folder of the manager's own state"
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
        default=MAX_TASKS, ge=1, description="tasks that may be open at once; more are refused"
    )
    generated_acl: bool = Field(
        default=False,
        description="the broker enforces the ACL that Roost generates, so reject a secure sum "
        "whose total it would refuse; `roost up --listen` and `roost broker setup` set it",
    )
    alert_command: str | None = Field(
        default=None,
        description="command for the shell that tells a person of a board that is away or has "
        "trouble; it gets the text as its input, and as ROOST_ALERT",
    )
    alert_url: str | None = Field(
        default=None,
        pattern="^https?://",
        description="web address that gets the same text by POST, such as a topic of ntfy",
    )
    alert_after_min: float = Field(
        default=10.0, ge=1, description="minutes that a board is away before a person is told"
    )
    forwarder_username: str | None = Field(
        default=None,
        description="user name of the forwarding connection; absent: the user name with -fwd",
    )
    forwarder_password: SecretStr | None = Field(
        default=None, description="its password; absent: the same password"
    )

    @property
    def binding_layers(self) -> BindingLayers:
        """The folders that bindings are read from."""
        return BindingLayers(self.workloads, self.builtin_workloads)
