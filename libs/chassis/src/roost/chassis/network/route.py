"""The route to a site's public URL, as HTTPS_PROXY and NO_PROXY determine it."""

import ipaddress
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote, unquote_to_bytes, urlsplit

from roost.chassis.network.errors import TunnelError

TUNNEL_VARIABLE: Final = "ROOST_TUNNEL_URL"
TUNNEL_PATH: Final = "/tunnel/"
"""The path of a tunnel, which is followed by the number of the site's port."""
_HTTP_PORT, _HTTPS_PORT = 80, 443
_HOST: Final = r"[a-z0-9_.-]+|[0-9a-f:.]+"


def format_address(host: str, port: int) -> str:
    """Return `HOST:PORT`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_origin(url: str) -> tuple[str, str, int]:
    """Return the scheme, ASCII host and port of an HTTP or HTTPS URL that has no path.

    Raises:
        ValueError: If it is another kind of URL. The message does not repeat it.
    """
    try:
        parts = urlsplit(url)
        host, port = (parts.hostname or "").encode("idna").decode(), parts.port
    except ValueError:
        pass
    else:
        default = {"http": _HTTP_PORT, "https": _HTTPS_PORT}.get(parts.scheme)
        has_more = parts.path.strip("/") or parts.query or parts.fragment or "@" in url
        if default and re.fullmatch(_HOST, host) and port != 0 and not has_more:
            return parts.scheme, host, port or default
    raise ValueError("write it as https://HOST or https://HOST:PORT, without a path or user")


def normalize_public_url(url: str) -> str:
    """Return a public URL as browsers write its origin.

    Raises:
        ValueError: If it is not `https://HOST[:PORT]`.
    """
    scheme, host, port = split_origin(url.strip())
    if scheme != "https":
        raise ValueError("it must start with https://")
    return f"https://{format_address(host, port).removesuffix(f':{_HTTPS_PORT}')}"


def proxy_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return HTTPS_PROXY and NO_PROXY, if set. As in uv, upper case takes precedence."""
    return {
        name: value
        for name in ("HTTPS_PROXY", "NO_PROXY")
        if (value := environment.get(name, environment.get(name.lower(), "")).strip())
    }


class Proxy:
    """An HTTP proxy. Its text form omits the credentials.

    Attributes:
        address: The proxy's host and port.
        credentials: `USER:PASSWORD` for basic authentication, or empty.
    """

    def __init__(self, url: str) -> None:
        """Parse `[http://][USER:PASSWORD@]HOST[:PORT]`.

        Raises:
            TunnelError: If the URL has another form.
        """
        remedy = "Write it as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT"
        scheme = re.match(r"(https?|socks[45][ah]?)://", url, re.IGNORECASE)
        if scheme and scheme[1].lower() != "http":
            raise TunnelError(f"HTTPS_PROXY starts with {scheme[0]}, which is unsupported", remedy)
        login, _, address = url[scheme.end() if scheme else 0 :].rpartition("@")
        try:
            self.address = split_origin(f"http://{address}")[1:]
            self.credentials = unquote_to_bytes(login if ":" in login or not login else f"{login}:")
        except ValueError:
            raise TunnelError("HTTPS_PROXY is not a valid proxy URL", remedy) from None

    @property
    def secret_url(self) -> str:
        """The URL with percent-encoded credentials, as uv and httpx require it."""
        login = f"{quote(self.credentials, safe=':')}@" if self.credentials else ""
        return f"http://{login}{format_address(*self.address)}"

    def __str__(self) -> str:
        return f"the proxy {format_address(*self.address)}"


class TunnelRoute:
    """A site's public URL, and the proxy settings for reaching it.

    Attributes:
        url: The public URL.
        address: Its host and port.
    """

    def __init__(self, url: str, environment: Mapping[str, str]) -> None:
        """Read the proxy settings from `environment`. Raise `ValueError` for an invalid URL."""
        self.url = normalize_public_url(url)
        self.address = split_origin(self.url)[1:]
        self._variables = proxy_variables(environment)

    def find_proxy(self) -> Proxy | None:
        """Return the proxy, or None if there is none or NO_PROXY exempts the public URL.

        Raises:
            TunnelError: If HTTPS_PROXY is invalid.
        """
        url = self._variables.get("HTTPS_PROXY")
        exemptions = self._variables.get("NO_PROXY", "").lower().replace(",", " ").split()
        if url is None or any(_matches(entry, *self.address) for entry in exemptions):
            return None
        return Proxy(url)


def _matches(entry: str, host: str, port: int) -> bool:
    """Return whether a NO_PROXY entry (`*`, a domain, an address or a network) covers a host."""
    if entry.count(":") == 1 or "]:" in entry:
        entry = entry.removesuffix(f":{port}")
    if entry == "*":
        return True
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return f".{host.rstrip('.')}".endswith(f".{entry.strip('*.')}")
    try:
        return address in ipaddress.ip_network(entry.strip("[]"), strict=False)
    except ValueError:
        return False
