"""TLS trust for registry connections, and diagnosis of connection errors."""

import ssl
from functools import lru_cache
from pathlib import Path
from typing import Final

from roost.images.errors import ImageUnavailableError

CA_SETTING: Final = "ROOST_REGISTRY_CA"


def registry_ssl_context(ca_file: Path | None) -> ssl.SSLContext:
    """Return an SSL context that trusts the system's CAs and those in ``ca_file``.

    Raises:
        ImageUnavailableError: If the file cannot be used.
    """
    try:
        changed_ns = ca_file.stat().st_mtime_ns if ca_file is not None else 0
        return _trust_of(ca_file, changed_ns)
    except (OSError, ssl.SSLError) as error:
        reason = "no PEM certificate found" if isinstance(error, ssl.SSLError) else error.strerror
        raise ImageUnavailableError(f"{CA_SETTING} {ca_file}: {reason}") from error


@lru_cache(maxsize=4)
def _trust_of(ca_file: Path | None, _changed_ns: int) -> ssl.SSLContext:
    """Load the trusted CAs. This is slow, so the result is cached until the file changes."""
    import httpx  # noqa: PLC0415

    context = httpx.create_ssl_context()
    # Since 3.13, Python rejects CAs that do not strictly follow RFC 5280, which includes many
    # corporate CAs. curl and Docker accept them.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_default_certs()
    if ca_file is not None:
        context.load_verify_locations(ca_file)
    return context


def describe_connection_error(url: str, host: str, error: Exception) -> str:
    """Return a message that explains why a registry is unreachable and how to fix it."""
    problem = str(error) or type(error).__name__
    if "CERTIFICATE_VERIFY_FAILED" in problem:
        return (
            f"{url}: the certificate of {host} is not trusted: set {CA_SETTING} or --ca to the "
            f"certificate of the CA that signed it ({problem})"
        )
    if "WRONG_VERSION_NUMBER" in problem or "record layer failure" in problem:
        return (
            f"{url}: {host} does not support TLS: if you trust the network, add it to "
            "ROOST_HTTP_REGISTRIES or use --plain-http"
        )
    return f"{url}: {problem}; is the registry {host} up and reachable from here?"


def tls_hint(url: str, status: int) -> str:
    """Return a hint if a TLS server may have answered plain HTTP with status 400, else ""."""
    if status != 400 or not url.startswith("http:"):  # noqa: PLR2004
        return ""
    return (
        "; if the registry uses TLS, use another host name: localhost and the hosts in "
        "ROOST_HTTP_REGISTRIES or --plain-http are contacted over plain HTTP"
    )


def is_permanent_error(error: Exception) -> bool:
    """Return whether a connection error is permanent, so that retrying is pointless."""
    import httpx  # noqa: PLC0415

    permanent = ("CERTIFICATE_VERIFY_FAILED", "WRONG_VERSION_NUMBER", "record layer failure")
    is_bad_url = isinstance(error, httpx.InvalidURL | httpx.UnsupportedProtocol)
    return is_bad_url or any(marker in str(error) for marker in permanent)
