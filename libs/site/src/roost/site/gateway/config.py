"""The gateway's configuration: its certificate and its fixed destinations."""

from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict

PHONE_PATH: Final = "/phone"
Address = tuple[str, int]


class GatewayConfig(BaseModel):
    """The gateway's configuration, which holds no secrets.

    Attributes:
        url: The public URL.
        site: The broker directory.
        uses_tls: False behind a reverse proxy that terminates TLS.
        certificate: The certificate chain and key files, or None to use the site's CA.
        brokers: The broker's TLS listeners.
        enrollment: The enrollment server.
        dashboard: The dashboard's listener that requires tokens, or None if it is disabled.
        bridge: The phone bridge's HTTPS listener, or None if it is disabled.
    """

    model_config = ConfigDict(frozen=True)

    url: str
    site: Path
    uses_tls: bool = True
    certificate: tuple[Path, Path] | None = None
    brokers: tuple[Address, ...]
    enrollment: Address
    dashboard: Address | None = None
    bridge: Address | None = None
