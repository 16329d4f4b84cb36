"""The components to which the device's owner has granted outbound HTTP (GUEST-105)."""

from codecs import BOM_UTF8
from pathlib import Path
from typing import Final

from pydantic import BaseModel, ConfigDict
from roost.images.signature import TrustedKey, parse_key

HTTP_GRANTS_FILE_NAME: Final = "guest-http.json"
"""The file that stores the grants, in the directory of each programs file."""


class HttpGrants(BaseModel):
    """The contents of a grants file.

    Attributes:
        digests: The components, as ``sha256:…``.
        signers: The PEM public keys whose signed components have the grant, by name.
    """

    model_config = ConfigDict(extra="forbid")

    digests: list[str] = []
    signers: dict[str, str] = {}

    @property
    def keys(self) -> tuple[TrustedKey, ...]:
        """The signers' parsed keys."""
        return tuple(parse_key(pem.encode(), Path(name)) for name, pem in self.signers.items())


def read_http_grants(file: Path) -> HttpGrants:
    """Return the grants in a file, or none if it does not exist.

    Raises:
        ValueError: If the file is unreadable or invalid.
    """
    try:
        return HttpGrants.model_validate_json(file.read_bytes().removeprefix(BOM_UTF8))
    except FileNotFoundError:
        return HttpGrants()
    except OSError as error:
        raise ValueError(f"cannot read {file}: {error.strerror}") from None
    except ValueError:
        raise ValueError(f"{file} is invalid; delete it and grant HTTP access again") from None
