"""Parsing of ``ROOST_BLOB_URL``."""

import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl, urlsplit

from roost.chassis.errors import InvalidSettingError
from roost.chassis.objects.port import ObjectStore

DEFAULT_GRACE_S: Final = 300
_OPTIONS: Final = ("endpoint", "region", "grace_s", "addressing")
_FORM: Final = "s3://BUCKET/PREFIX?endpoint=https://HOST:PORT&region=REGION"
_BUCKET: Final = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_PREFIX_SEGMENT: Final = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]*")
_MAX_PREFIX_CHARS: Final = 500


@dataclass(frozen=True, slots=True)
class BlobUrl:
    """The location of a site's files in an object store.

    Attributes:
        bucket: The bucket's name.
        prefix: The prefix of all keys, without a leading or trailing slash. It may be empty.
        endpoint: The server's URL, or None for Amazon S3.
        region: The region, or None to use the AWS configuration.
        grace_s: The seconds for which an object is retained after its file was deleted.
        addressing: `path` or `virtual`, or None for path style only with an `endpoint`.
    """

    bucket: str
    prefix: str = ""
    endpoint: str | None = None
    region: str | None = None
    grace_s: int = DEFAULT_GRACE_S
    addressing: str | None = None

    @property
    def location(self) -> str:
        """The bucket and prefix, as ``s3://bucket/prefix``."""
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")

    def connect(self) -> ObjectStore:
        """Create a client. No request is sent to the store yet.

        Raises:
            InvalidSettingError: If the S3 library is not installed.
            roost.chassis.objects.port.ObjectStoreRefusedError: If the AWS configuration is invalid.
        """
        try:
            from roost.chassis.objects.s3 import S3Store  # noqa: PLC0415 - an optional dependency
        except ModuleNotFoundError as error:
            raise InvalidSettingError(
                f"ROOST_BLOB_URL needs the package {error.name}: install Roost with the `s3` "
                "extra, or run `pip install botocore`"
            ) from error
        return S3Store(
            self.bucket, self.prefix, self.location, self.endpoint, self.region, self.addressing
        )


def parse_blob_url(url: str) -> BlobUrl:
    """Parse the URL of an object store.

    Raises:
        InvalidSettingError: If it is malformed. The message never repeats the URL, which may
            contain a secret.
    """
    try:
        return _parse(url)
    except _MalformedError as error:
        problem = str(error)
    except ValueError:
        problem = "it is not a URL"
    raise InvalidSettingError(f"ROOST_BLOB_URL is invalid: {problem}. Write it as {_FORM}")


class _MalformedError(ValueError):
    """An error in the URL, whose message is safe to show."""


def _parse(url: str) -> BlobUrl:
    if "@" in url:
        raise _MalformedError(
            "credentials belong in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, not in the URL"
        )
    parts = urlsplit(url)
    if parts.scheme != "s3" or parts.fragment:
        raise _MalformedError("it must start with s3:// and contain no #")
    if not _BUCKET.fullmatch(parts.netloc):
        raise _MalformedError(
            "the bucket name must be 3 to 63 lowercase letters, digits, dots or hyphens"
        )
    prefix = parts.path.strip("/")
    segments = prefix.split("/") if prefix else []
    if len(prefix) > _MAX_PREFIX_CHARS or not all(map(_PREFIX_SEGMENT.fullmatch, segments)):
        raise _MalformedError(
            f"the prefix must be at most {_MAX_PREFIX_CHARS} letters, digits, dots, hyphens, "
            "underscores or single slashes"
        )
    return _with_options(parts.netloc, prefix, parts.query)


def _with_options(bucket: str, prefix: str, query: str) -> BlobUrl:
    pairs = parse_qsl(query, keep_blank_values=True)
    options = dict(pairs)
    if len(options) < len(pairs) or options.keys() - _OPTIONS or not all(options.values()):
        raise _MalformedError(f"the options are {', '.join(_OPTIONS)}, each once and with a value")
    grace = options.get("grace_s", str(DEFAULT_GRACE_S))
    if not re.fullmatch(r"[1-9][0-9]{0,7}", grace):
        raise _MalformedError("grace_s must be a positive number of seconds")
    if not re.fullmatch(r"[A-Za-z0-9-]{1,63}", options.get("region", "default")):
        raise _MalformedError("the region must consist of letters, digits and hyphens")
    if (addressing := options.get("addressing")) not in (None, "path", "virtual"):
        raise _MalformedError("addressing must be path or virtual")
    endpoint = options.get("endpoint")
    if endpoint is not None:
        server = urlsplit(endpoint)
        is_plain = not (server.query or server.username or server.port == 0)
        if server.scheme not in ("http", "https") or not server.hostname or not is_plain:
            raise _MalformedError("the endpoint must be http://HOST:PORT or https://HOST:PORT")
    return BlobUrl(bucket, prefix, endpoint, options.get("region"), int(grace), addressing)
