"""Parsing of image references, which locate an image in a registry or a blob."""

import re
from dataclasses import dataclass, replace
from typing import Final

from roost.images.errors import ImageRejectedError
from roost.wire.ids import ID_PATTERN

SCHEME: Final = "oci://"
BLOB: Final = "blob:"
LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "[::1]"})
_REFERENCE: Final = re.compile(
    r"oci://(?P<host>(?:\[[0-9a-fA-F:]+\]|[A-Za-z0-9.-]+)(?::[0-9]{1,5})?)"
    r"/(?P<name>[a-z0-9]+(?:(?:\.|/|_{1,2}|-+)[a-z0-9]+)*)"
    r"(?::(?P<tag>[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}))?"
    r"(?:@sha256:(?P<digest>[0-9a-f]{64}))?"
)
_BLOB: Final = re.compile(rf"{BLOB}(?P<owner>{ID_PATTERN})/(?P<sha256>[0-9a-f]{{64}})")
# The limit in registries and clients (Distribution Specification 1.1, "Pull"). With a tag and a
# digest it still fits in a task, so the manager can always store the resolved reference.
MAX_REPOSITORY: Final = 255
# Docker Hub serves its images from a different host than the one in their names.
_SERVED_BY: Final = {"docker.io": "registry-1.docker.io", "index.docker.io": "registry-1.docker.io"}


@dataclass(frozen=True, slots=True)
class ImageReference:
    """The location of an image in a registry.

    Attributes:
        host: The registry host, with its port if given.
        name: The repository name.
        tag: The tag, or None. Without a tag or digest, ``latest`` is used.
        digest: The manifest's SHA-256, if the reference is pinned.
    """

    host: str
    name: str
    tag: str | None
    digest: str | None

    def __str__(self) -> str:
        tag = f":{self.tag}" if self.tag else ""
        return f"{self.repository}{tag}{f'@sha256:{self.digest}' if self.digest else ''}"

    @property
    def repository(self) -> str:
        """The reference without its tag and digest."""
        return f"{SCHEME}{self.host}/{self.name}"

    @property
    def tag_or_digest(self) -> str:
        """The identifier to request under ``manifests/``: the digest if pinned, else the tag."""
        return f"sha256:{self.digest}" if self.digest else (self.tag or "latest")

    @property
    def bare_host(self) -> str:
        """The host without its port."""
        return re.sub(r":[0-9]+$", "", self.host)

    def pinned(self, digest: str) -> "ImageReference":
        """Return a copy of the image reference pinned to a digest, keeping the tag for readers."""
        return replace(self, digest=digest)

    def base_url(self, plain_hosts: frozenset[str] = frozenset()) -> str:
        """Return the repository's API URL.

        Args:
            plain_hosts: Hosts, with or without a port, to contact without TLS, in addition to
                loopback hosts.
        """
        plain = bool({self.host, self.bare_host} & (LOOPBACK | plain_hosts))
        host = _SERVED_BY.get(self.host, self.host)
        return f"{'http' if plain else 'https'}://{host}/v2/{self.name}"


def parse(reference: str) -> ImageReference:
    """Parse ``oci://host/name[:tag][@sha256:…]``.

    Raises:
        ImageRejectedError: If the reference is malformed or its repository name is too long.
    """
    match = _REFERENCE.fullmatch(reference)
    if match is None:
        raise ImageRejectedError(
            f"'{reference}' is not an image reference: write oci://host/name:tag or "
            "oci://host/name@sha256:<64 hexadecimal digits>"
        )
    if len(f"{match['host']}/{match['name']}") > MAX_REPOSITORY:
        raise ImageRejectedError(
            f"'{reference:.60}…': host and name exceed the registry limit of {MAX_REPOSITORY} "
            "characters; use a shorter repository name"
        )
    return ImageReference(match["host"], match["name"], match["tag"], match["digest"])


def parse_blob_reference(reference: str) -> tuple[str, str]:
    """Parse ``blob:owner/sha256`` into an owner and a digest that are safe in topics and paths.

    Raises:
        ImageRejectedError: If the reference is malformed.
    """
    match = _BLOB.fullmatch(reference)
    if match is None:
        raise ImageRejectedError(f"'{reference}' is not a blob reference: write blob:OWNER/SHA256")
    return match["owner"], match["sha256"]
