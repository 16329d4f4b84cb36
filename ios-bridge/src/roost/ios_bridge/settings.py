"""Settings of the bridge, read from the environment with the prefix ``ROOST_``."""

import os
from pathlib import Path
from typing import Annotated, Any, Final, Self
from urllib.parse import urlsplit

from pydantic import BeforeValidator, Field, SecretStr, model_validator
from pydantic_settings import NoDecode
from roost.chassis.settings import ServiceSettings
from roost.images.settings import RegistrySettings

_WILDCARDS: Final = ("0.0.0.0", "::")  # noqa: S104 - recognised, not bound


def _paths(value: Any) -> Any:
    return [part for part in value.split(os.pathsep) if part] if isinstance(value, str) else value


class BridgeSettings(RegistrySettings, ServiceSettings):
    """Settings of the iOS bridge."""

    state_dir: Path = Field(
        default=Path(".roost/ios-bridge"), description="folder of the bridge's own state"
    )
    phone_host: str = Field(
        default="127.0.0.1", description="address on which phones reach the bridge"
    )
    phone_port: int = Field(
        default=8470, ge=0, le=65535, description="port for phones; 0: any that is free"
    )
    phone_url: str | None = Field(
        default=None, description="how phones write it; default: made of address and port"
    )
    phone_cert_file: Path | None = Field(
        default=None, description="certificate for phones; without one they get plain HTTP"
    )
    phone_key_file: Path | None = Field(default=None, description="key of that certificate")
    phone_ca_file: Path | None = Field(
        default=None, description="authority of that certificate, for phones that do not trust it"
    )
    registrar_file: Path | None = Field(
        default=None,
        description="what vouches for the keys of phones in private sums: the file "
        "invites/registrar of the broker's folder",
    )
    phone_trust_port: int = Field(
        default=8471,
        ge=0,
        le=65535,
        description="port of /trust in plain HTTP; 0: any that is free",
    )
    phone_username: str | None = Field(
        default=None, description="user name at the broker that all phones share"
    )
    phone_password: SecretStr | None = Field(default=None, description="its password")
    owntracks: bool = Field(
        default=False, description="take battery readings from owntracks/<user>/<device>"
    )
    file_images: Annotated[tuple[Path, ...], NoDecode, BeforeValidator(_paths)] = Field(
        default=(), description="folders whose files may be file: images, joined by ':'"
    )
    files_max_mb: int = Field(
        default=1024, ge=1, description="images and inputs kept for phones, all together"
    )
    images_max_mb: int = Field(
        default=512, ge=1, description="largest image that is pulled from a registry"
    )
    output_max_mb: int = Field(
        default=256, ge=1, le=4096, description="largest file that a phone may hand in"
    )

    @model_validator(mode="after")
    def _both_or_neither(self) -> Self:
        if (self.phone_cert_file is None) != (self.phone_key_file is None):
            raise ValueError("give both ROOST_PHONE_CERT_FILE and ROOST_PHONE_KEY_FILE, or none")
        if self.phone_ca_file is not None and self.phone_cert_file is None:
            raise ValueError("ROOST_PHONE_CA_FILE is for a bridge with ROOST_PHONE_CERT_FILE")
        return self

    @model_validator(mode="after")
    def _can_be_called(self) -> Self:
        if self.phone_host in _WILDCARDS and self.phone_url is None:
            raise ValueError(
                f"phones cannot call {self.phone_host}: say in ROOST_PHONE_URL what they shall call"
            )
        return self

    @property
    def certificate(self) -> tuple[Path, Path] | None:
        """The paths of the certificate and its key, or None for plain HTTP."""
        if self.phone_cert_file is None or self.phone_key_file is None:
            return None
        return self.phone_cert_file, self.phone_key_file

    def trust_url(self, port: int) -> str:
        """Return the URL of the setup page for phones that do not trust the certificate yet."""
        host = urlsplit(self.url(0)).hostname or self.phone_host
        return f"http://{_bracketed(host)}:{port}/trust"

    def url(self, port: int) -> str:
        """Return the base URL at which phones reach the bridge."""
        if self.phone_url is not None:
            return self.phone_url.rstrip("/")
        scheme = "http" if self.phone_cert_file is None else "https"
        return f"{scheme}://{_bracketed(self.phone_host)}:{port}"


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host
