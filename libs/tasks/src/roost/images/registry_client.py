"""A streaming HTTP client for one registry, with authentication, redirects and retries.

It sends credentials only to the registry and to the realm that the registry names. It never follows
a redirect from TLS to plain HTTP, decompresses a response, or waits without a timeout.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Self

from roost.images.auth import LOGIN_HINT, AuthChallenge, find_credentials, parse_auth_challenge
from roost.images.connection_errors import (
    describe_connection_error,
    is_permanent_error,
    registry_ssl_context,
    tls_hint,
)
from roost.images.errors import (
    ImageError,
    ImageNotFoundError,
    ImageRejectedError,
    ImageUnavailableError,
)
from roost.images.manifest import parse_json
from roost.images.rate_limits import describe_busy_response, parse_retry_after
from roost.images.reference import ImageReference
from roost.images.registry_options import DEADLINE_MESSAGE, RegistryOptions

if TYPE_CHECKING:
    import httpx

MIN_BYTES_PER_S: Final = 32_768
RETRY_DELAYS_S: Final = (0.2, 0.5, 1.0)
_TRANSIENT_STATUSES: Final = frozenset({429, 500, 502, 503, 504})
_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})
_MAX_REDIRECTS: Final = 5
_MAX_TOKEN_BYTES: Final = 262_144
_MAX_PAGES: Final = 50


class ConnectionBrokenError(ImageUnavailableError):
    """The connection broke in the middle of a response."""


class RegistryClient:
    """An HTTP client for one repository in a registry."""

    def __init__(
        self, access: RegistryOptions, reference: ImageReference, actions: str = "pull"
    ) -> None:
        """Initialize the client without connecting.

        Args:
            access: The connection options.
            reference: Identifies the host and repository.
            actions: The token scope to request: ``pull`` or ``pull,push``.
        """
        self.access, self.reference, self._actions = access, reference, actions
        self.base = reference.base_url(access.plain_hosts)
        self._authorization: str | None = None
        self._client: httpx.Client | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._client is not None:
            self._client.close()

    @contextmanager
    def request(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str] | None = None,
        content: bytes | None = None,
    ) -> "Iterator[httpx.Response]":
        """Send a request and yield the streaming response, without checking its status.

        Raises:
            ImageUnavailableError: If the registry is still unreachable or busy after retries.
            ImageRejectedError: If a redirect or the token realm is insecure.
        """
        response = self._request_with_retries(method, url, headers or {}, content)
        try:
            yield response
        finally:
            response.close()

    def pages(
        self, url: str, headers: Mapping[str, str] | None = None
    ) -> "Iterator[tuple[str, httpx.Response]]":
        """Yield the URL and response of each page of a paginated list.

        Raises:
            ImageUnavailableError: If the registry does not respond.
            ImageRejectedError: If a redirect or the token realm is insecure.
        """
        for _ in range(_MAX_PAGES):
            with self.request("GET", url, headers) as response:
                yield url, response
                link = response.links.get("next", {}).get("url")
            if link is None:
                return
            # A registry behind a proxy may report the wrong host, so use only the link's path.
            url = str(self._address.copy_with(raw_path=response.url.join(link).raw_path))

    def read(self, answer: "httpx.Response", url: str, limit: int) -> bytes:
        """Read a small response body in full.

        Raises:
            ImageUnavailableError: If the body is incomplete or too slow.
            ImageRejectedError: If the body exceeds ``limit`` bytes.
        """
        body = bytearray()
        for chunk in self.iter_chunks(answer, url, self.download_deadline(limit)):
            body += chunk
            if len(body) > limit:
                raise ImageRejectedError(f"{url}: the response is larger than {limit} bytes")
        return bytes(body)

    def download_deadline(self, size: int) -> float:
        """Return the deadline for downloading ``size`` bytes, on the monotonic clock."""
        return time.monotonic() + self.access.timeout_s + size / MIN_BYTES_PER_S

    def iter_chunks(self, answer: "httpx.Response", url: str, end: float) -> Iterator[bytes]:
        """Yield a response's raw bytes, enforcing the deadline ``end``.

        Raises:
            ConnectionBrokenError: If the connection breaks.
            ImageUnavailableError: If a deadline passes.
            ImageRejectedError: If the body is compressed, since a few bytes could expand to
                gigabytes.
        """
        import httpx  # noqa: PLC0415 - 15 MB that an idle proplet does not need

        encoding = answer.headers.get("Content-Encoding")
        if encoding not in (None, "", "identity"):
            raise ImageRejectedError(
                f"{url}: the registry sent unrequested content encoding {encoding!r:.40}; disable "
                "compression in the registry or its proxy"
            )
        try:
            for chunk in answer.iter_raw():
                if time.monotonic() > self.access.until:
                    raise ImageUnavailableError(f"{url}: {DEADLINE_MESSAGE}")
                if time.monotonic() > end:
                    raise ImageUnavailableError(
                        f"{url}: the download is slower than {MIN_BYTES_PER_S} bytes per second"
                    )
                yield chunk
        except httpx.TransportError as error:
            raise ConnectionBrokenError(
                describe_connection_error(url, self.reference.host, error)
            ) from error

    def raise_for_status(self, answer: "httpx.Response", url: str) -> None:
        """Check that a response has status 200 or 206.

        Raises:
            ImageNotFoundError: If the status is 404.
            ImageUnavailableError: If it is any other status.
        """
        host, status = self.reference.host, answer.status_code
        if status in (401, 403):
            login = find_credentials(self.access.credentials, self.reference)
            raise ImageUnavailableError(
                f"{url}: the registry requires a login ({status}): {LOGIN_HINT}"
                if login is None
                else (
                    f"{url}: the registry denied access to '{login.username}' ({status}): grant "
                    "that user permission, or put other credentials in the file"
                )
            )
        if status == 404:  # noqa: PLR2004
            raise ImageNotFoundError(
                f"{url}: no such image on {host}; push it, or check name and tag"
            )
        if status not in (200, 206):
            raise ImageUnavailableError(
                f"{url}: the registry returned HTTP {status}{tls_hint(url, status)}"
            )

    def _request_with_retries(
        self, method: str, url: str, headers: Mapping[str, str], content: bytes | None
    ) -> "httpx.Response":
        """Send a request, retrying on connection errors and while the registry is busy."""
        import httpx  # noqa: PLC0415

        started = time.monotonic()
        for pause_s in (*RETRY_DELAYS_S, None):
            retry_after_s = None
            try:
                response = self._authorized(method, url, headers, content)
            except (httpx.TransportError, httpx.InvalidURL) as error:
                problem = describe_connection_error(url, self.reference.host, error)
                give_up = is_permanent_error(error)
            else:
                if response.status_code not in _TRANSIENT_STATUSES:
                    return response
                problem, retry_after_s = self._busy(response, url)
                give_up = (
                    retry_after_s is not None and retry_after_s > self.access.max_retry_after_s
                )
            if give_up or pause_s is None or time.monotonic() - started > self.access.timeout_s:
                raise ImageUnavailableError(problem)
            if retry_after_s is not None:
                started += retry_after_s  # A requested delay does not count toward the timeout.
            self.access.pause(
                max(retry_after_s or 0, min(pause_s, self.access.next_timeout_s(url)))
            )
        raise AssertionError  # unreachable: the last pause is None

    def _busy(self, answer: "httpx.Response", url: str) -> tuple[str, float | None]:
        """Return an error message for a busy registry, and its ``Retry-After`` delay if any."""
        try:
            body = self.read(answer, url, _MAX_TOKEN_BYTES)
        except ImageError:
            body = b""
        finally:
            answer.close()
        retry_after_s = parse_retry_after(answer.headers)
        has_login = find_credentials(self.access.credentials, self.reference) is not None
        reason = describe_busy_response(
            answer.status_code, body, retry_after_s, has_login=has_login
        )
        return f"{url}: the registry returned HTTP {reason}", retry_after_s

    def _authorized(
        self, method: str, url: str, headers: Mapping[str, str], content: bytes | None
    ) -> "httpx.Response":
        """Send a request, logging in once if the registry (not a redirect target) demands it."""
        response = self._follow(method, url, headers, content)
        if response.status_code != 401 or _origin(response.url) != self._home:  # noqa: PLR2004
            return response
        challenge = parse_auth_challenge(response.headers.get_list("WWW-Authenticate"))
        authorization = self._authorize(challenge) if challenge is not None else None
        if authorization is None:
            return response
        response.close()
        self._authorization = authorization
        return self._follow(method, url, headers, content)

    def _follow(
        self, method: str, url: str, headers: Mapping[str, str], content: bytes | None
    ) -> "httpx.Response":
        import httpx  # noqa: PLC0415

        hop = httpx.URL(url)
        for _ in range(_MAX_REDIRECTS + 1):
            auth = {"Authorization": self._authorization} if self._authorization else {}
            request_headers = {**headers, **(auth if _origin(hop) == self._home else {})}
            response = self._send(method, hop, request_headers, content)
            if response.status_code not in _REDIRECTS or "Location" not in response.headers:
                return response
            response.close()
            target = hop.join(response.headers["Location"])
            if target.scheme not in ("http", "https") or target.scheme < hop.scheme:
                raise ImageRejectedError(
                    f"{url}: the registry redirects from {hop.scheme} to {target.scheme}, which "
                    "is insecure; enable TLS on the redirect target"
                )
            hop = target
        raise ImageUnavailableError(f"{url}: too many redirects")

    def _send(
        self, method: str, url: "httpx.URL", headers: Mapping[str, str], content: Any
    ) -> "httpx.Response":
        client = self._open()
        timeout = self.access.next_timeout_s(str(url))
        all_headers = {"Accept-Encoding": "identity", **headers}
        request = client.build_request(
            method, url, headers=all_headers, content=content, timeout=timeout
        )
        return client.send(request, stream=True)

    def _open(self) -> "httpx.Client":
        if self._client is None:
            import httpx  # noqa: PLC0415

            verify = registry_ssl_context(self.access.ca_file)
            self._client = httpx.Client(
                verify=verify,
                headers={"User-Agent": "roost"},
                event_hooks={"request": [self._watch]},
            )
        return self._client

    def _watch(self, request: "httpx.Request") -> None:
        """Install the trace hook that lets an interrupt abort a request in flight."""
        if self.access.interrupt is not None:
            request.extensions = {**request.extensions, "trace": self.access.interrupt.trace}

    @property
    def _address(self) -> "httpx.URL":
        import httpx  # noqa: PLC0415

        return httpx.URL(self.base)

    @property
    def _home(self) -> tuple[str, str, int | None]:
        return _origin(self._address)

    def _authorize(self, challenge: AuthChallenge) -> str | None:
        login = find_credentials(self.access.credentials, self.reference)
        if challenge.scheme == "basic":
            return login.basic if login is not None else None
        scope = challenge.scope or f"repository:{self.reference.name}:{self._actions}"
        fields = {"service": challenge.service, "scope": scope}
        realm = self._realm(challenge.realm)
        client, timeout = self._open(), self.access.next_timeout_s(challenge.realm)
        if login is not None and login.identity_token:
            grant = {"grant_type": "refresh_token", "client_id": "roost"}
            form = {**fields, **grant, "refresh_token": login.identity_token}
            request = client.build_request("POST", realm, data=form, timeout=timeout)
        else:
            token_url = realm.copy_merge_params({key: text for key, text in fields.items() if text})
            headers = {"Authorization": login.basic} if login is not None else {}
            request = client.build_request("GET", token_url, headers=headers, timeout=timeout)
        response = client.send(request, stream=True)
        try:
            return f"Bearer {self._token(response, str(realm), login is not None)}"
        finally:
            response.close()

    def _realm(self, realm: str) -> "httpx.URL":
        """Return the token endpoint's URL, if it is secure enough to receive a password."""
        import httpx  # noqa: PLC0415

        url = httpx.URL(realm)
        if url.scheme != "https" and not (url.scheme == "http" and self.base.startswith("http:")):
            raise ImageRejectedError(
                f"{self.reference.host} asks for credentials to be sent to '{realm:.200}', which "
                "is not an HTTPS URL; correct the registry's token realm"
            )
        return url

    def _token(self, answer: "httpx.Response", realm: str, has_login: bool) -> str:
        if answer.status_code != 200:  # noqa: PLR2004
            hint = (
                (
                    "correct the credentials in the file, or grant them access to "
                    f"{self.reference.name}"
                )
                if has_login
                else LOGIN_HINT
            )
            raise ImageUnavailableError(
                f"{realm}: {self.reference.host} did not issue a token ({answer.status_code}): "
                f"{hint}"
            )
        body = parse_json(self.read(answer, realm, _MAX_TOKEN_BYTES), realm, "token")
        token = body.get("token") or body.get("access_token")
        if not isinstance(token, str) or not token.isascii() or not token.isprintable():
            raise ImageUnavailableError(f"{realm}: the response contains no token")
        return token


def _origin(url: "httpx.URL") -> tuple[str, str, int | None]:
    return url.scheme, url.host, url.port
