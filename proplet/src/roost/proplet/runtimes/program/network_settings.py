"""The device's proxy and CA certificates, for a project that may use the network (PROJ-070)."""

import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

_PROXIES: Final = ("HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY")
_BUNDLES: Final = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
_LOGIN: Final = re.compile(r"^([a-z0-9]+://)?.*@", re.IGNORECASE | re.DOTALL)
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


def stage_network_settings(
    environ: Mapping[str, str], folder: Path, *, with_password: bool
) -> dict[str, str]:
    """Copy the trusted certificates to a folder, and return the project's variables.

    Args:
        environ: The proplet's environment.
        folder: A folder that the project can read.
        with_password: Whether the proxy's URL keeps its user and password.
    """
    env = {}
    for name in _PROXIES:
        if value := environ.get(name, environ.get(name.lower(), "")).strip():
            env[name] = env[name.lower()] = value if with_password else _LOGIN.sub(r"\1", value)
    if env:  # The project's connections to this device must not go to the proxy.
        exempt = env.get("NO_PROXY")
        if exempt != "*":
            exempt = ",".join(filter(None, (exempt, "localhost,127.0.0.1")))
        env["NO_PROXY"] = env["no_proxy"] = exempt
    if mirror := environ.get("HF_ENDPOINT"):
        env["HF_ENDPOINT"] = _LOGIN.sub(r"\1", mirror)
    if certificates := _read_certificates(environ):
        bundle = folder / "ca-certificates.pem"
        bundle.write_bytes(b"\n".join((*certificates, b"")))
        bundle.chmod(0o644)
        env |= dict.fromkeys(_BUNDLES, str(bundle))
    return env


def _read_certificates(environ: Mapping[str, str]) -> list[bytes]:
    """Return the certificates that the device trusts, without any key in the same files."""
    system = ssl.get_default_verify_paths()
    names = {"SSL_CERT_FILE": system.openssl_cafile, **environ}
    files = [Path(names[name]) for name in _BUNDLES if names.get(name)]
    files += sorted(Path(environ.get("SSL_CERT_DIR") or system.openssl_capath).glob("*.[0-9]"))
    certificates = []
    for file in files:
        with suppress(OSError):
            certificates += _CERTIFICATE.findall(file.read_bytes())
    return list(dict.fromkeys(certificates))
