"""Settings of the dashboard, read from the environment with the prefix ``ROOST_``."""

import json
import re
from pathlib import Path
from typing import Annotated, Any, Final

from pydantic import BeforeValidator, Field, field_validator
from roost.chassis.settings import ServiceSettings

_ORIGIN: Final = re.compile(r"https?://([a-z0-9_.-]+|\[[0-9a-f:]+\])(:\d{1,5})?")


def _parse_json(value: Any) -> Any:
    return json.loads(value) if isinstance(value, str) else value


class DashboardSettings(ServiceSettings):
    """The dashboard's settings."""

    state_dir: Path = Field(
        default=Path(".roost/dashboard"), description="directory for the dashboard's state"
    )
    dashboard_host: str = Field(
        default="127.0.0.1", description="address that the dashboard listens on"
    )
    dashboard_port: int = Field(
        default=8080, ge=0, le=65535, description="HTTP port; 0 picks a free port"
    )
    dashboard_cors_origins: str = Field(
        default="",
        description="comma-separated origins, such as https://app.example, whose pages may call "
        "the REST API with a bearer token (CORS); default: none",
    )
    dashboard_site: Path | None = Field(
        default=None,
        description="directory of a network-facing broker, needed to invite devices; default: "
        "no invitations",
    )
    dashboard_devices: Annotated[dict[str, Path], BeforeValidator(_parse_json)] = Field(
        default={},
        description="data directories of the devices simulated on this machine, as a JSON "
        "object by name; the dashboard can import data only into these",
    )
    dashboard_images: Path | None = Field(
        default=None,
        description="directory of Wasm programs that can be run by name; default: images in "
        "the state directory",
    )
    dashboard_client_id: str | None = Field(
        default=None,
        description="MQTT client ID, which must differ between a site's dashboards; default: "
        "dashboard",
    )
    dashboard_socket: int | None = Field(
        default=None,
        ge=3,
        description="file descriptor of an inherited listening socket, used instead of the "
        "host and port",
    )
    dashboard_public_socket: int | None = Field(
        default=None,
        ge=3,
        description="file descriptor of a second inherited socket, on which tokens are always "
        "required; `roost up --public-url` sets it",
    )

    @field_validator("dashboard_cors_origins")
    @classmethod
    def _normalize_origins(cls, value: str) -> str:
        """Write each origin as browsers send it: in lower case, and without a default port."""
        origins = []
        for entry in value.replace(",", " ").split():
            origin = entry.lower().removesuffix("/")
            if not _ORIGIN.fullmatch(origin):
                raise ValueError(
                    f"{entry!r} is not an origin: use a scheme, a host and optionally a port, "
                    "such as https://app.example, without a path or wildcard"
                )
            origins.append(origin.removesuffix(":443" if origin.startswith("https:") else ":80"))
        return ",".join(origins)

    @property
    def cors_origins(self) -> list[str]:
        """The origins whose pages may call the REST API."""
        return self.dashboard_cors_origins.replace(",", " ").split()
