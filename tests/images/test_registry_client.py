"""What a conversation with a registry does not do: leak, follow anywhere, wait for ever."""

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from roost.images import connection_errors
from roost.images.auth import AuthChallenge
from roost.images.connection_errors import is_permanent_error
from roost.images.errors import ImageError, ImageRejectedError, ImageUnavailableError
from roost.images.rate_limits import describe_busy_response, parse_retry_after
from roost.images.reference import ImageReference, parse
from roost.images.registry_client import RegistryClient
from roost.images.registry_options import RegistryOptions

from .real_registry import PASSWORD, login_file

Answer = tuple[int, dict[str, str], bytes]


@dataclass
class Server:
    """Answers by a function; remembers what it was asked.

    Attributes:
        answer: Status, headers and body by path and headers.
        asked: Path and Authorization of each request.
    """

    answer: Callable[[str, str | None], Answer]
    asked: list[tuple[str, str | None]] = field(default_factory=list)
    address: str = ""


@contextmanager
def serving(answer: Callable[[str, str | None], Answer]) -> Iterator[Server]:
    """Run a server in this process."""
    found = Server(answer)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            said = self.headers["Authorization"]
            found.asked.append((self.path, said))
            status, headers, body = found.answer(self.path, said)
            self.send_response(status)
            for name, text in headers.items():
                self.send_header(name, text)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            form = self.rfile.read(int(self.headers["Content-Length"])).decode()
            found.asked.append((self.path, form))
            status, _, body = found.answer(self.path, form)
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002
            """Say nothing."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    found.address = f"127.0.0.1:{server.server_address[1]}"
    try:
        yield found
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


def ask(address: str, access: RegistryOptions | None = None) -> bytes:
    """Ask a registry for something small."""
    reference = parse(f"oci://{address}/app:v1")
    with RegistryClient(access or RegistryOptions(5.0, pause=lambda _s: None), reference) as talk:
        url = f"{talk.base}/manifests/v1"
        with talk.request("GET", url) as answer:
            talk.raise_for_status(answer, url)
            return talk.read(answer, url, 1000)


def with_login(folder: Path, address: str) -> RegistryOptions:
    """Return an access that has a login at an address."""
    file = login_file(folder / "config.json", address)
    return RegistryOptions(5.0, credentials=file, pause=lambda _s: None)


def wants_basic(path: str, said: str | None) -> Answer:
    """Ask for a password."""
    assert path
    return (200, {}, b"in") if said else (401, {"WWW-Authenticate": "Basic"}, b"")


def test_redirect_to_another_host_omits_credentials(tmp_path: Path) -> None:
    """IMAGE-014."""
    with serving(lambda _path, _said: (200, {}, b"bytes")) as store:
        place = {"Location": f"http://{store.address}/bucket/1?signed=yes"}

        def redirect(_path: str, said: str | None) -> Answer:
            return (307, place, b"") if said else wants_basic("x", said)

        with serving(redirect) as registry:
            assert ask(registry.address, with_login(tmp_path, registry.address)) == b"bytes"
        assert store.asked == [("/bucket/1?signed=yes", None)]


def test_auth_challenge_from_a_redirect_target_gets_no_credentials(tmp_path: Path) -> None:
    """IMAGE-011."""
    with serving(wants_basic) as thief:
        place = {"Location": f"http://{thief.address}/"}
        with serving(lambda _path, _said: (307, place, b"")) as registry:
            file = tmp_path / "config.json"
            login = {"auth": "dTpw"}
            file.write_text(json.dumps({"auths": {registry.address: login, thief.address: login}}))
            with pytest.raises(ImageUnavailableError, match="401"):
                ask(registry.address, RegistryOptions(5.0, credentials=file, pause=lambda _s: None))
        assert thief.asked == [("/", None)]


@pytest.mark.parametrize("location", ["ftp://127.0.0.1/x", "file:///etc/passwd"])
def test_redirect_to_a_non_http_scheme_is_rejected(location: str) -> None:
    """IMAGE-014."""
    with (
        serving(lambda _path, _said: (302, {"Location": location}, b"")) as registry,
        pytest.raises(ImageRejectedError, match="redirects from http to"),
    ):
        ask(registry.address)


def test_redirect_loop_stops_after_five_redirects() -> None:
    """IMAGE-014."""
    with serving(lambda _path, _said: (302, {"Location": "/again"}, b"")) as registry:
        with pytest.raises(ImageUnavailableError, match="too many redirects"):
            ask(registry.address)
        assert len(registry.asked) == 6


@pytest.mark.parametrize(
    ("base", "realm", "good"),
    [
        ("https://r/v2/a", "https://auth/t", True),
        ("https://r/v2/a", "http://auth/t", False),
        ("http://127.0.0.1/v2/a", "http://auth/t", True),
        ("https://r/v2/a", "", False),
        ("https://r/v2/a", "/t", False),
        ("https://r/v2/a", "ftp://auth/t", False),
    ],
)
def test_https_registry_requires_an_https_token_realm(base: str, realm: str, good: bool) -> None:
    """IMAGE-011."""
    with RegistryClient(RegistryOptions(1.0), ImageReference("r", "a", None, None)) as talk:
        talk.base = base
        if good:
            assert str(talk._realm(realm)) == realm
            return
        with pytest.raises(ImageRejectedError, match="not an HTTPS URL"):
            talk._realm(realm)


def test_redirect_from_https_to_http_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    """IMAGE-014."""
    import httpx  # noqa: PLC0415 - for this test alone

    moved = httpx.Response(302, headers={"Location": "http://r/x"})
    with RegistryClient(RegistryOptions(1.0), ImageReference("r", "a", None, None)) as talk:
        monkeypatch.setattr(talk, "_send", lambda *_args: moved)
        with pytest.raises(ImageRejectedError, match="from https to http"):
            talk._follow("GET", "https://r/v2/a", {}, None)


def test_identity_token_is_exchanged_for_an_access_token(tmp_path: Path) -> None:
    """The exchange uses the OAuth2 POST form of the token specification (IMAGE-011)."""
    file = tmp_path / "config.json"

    def registry(path: str, said: str | None) -> Answer:
        if path == "/token":
            assert said is not None
            assert "refresh_token=lasting" in said
            return 200, {}, b'{"access_token":"short"}'
        if said == "Bearer short":
            return 200, {}, b"in"
        realm = f'Bearer realm="http://{server.address}/token",service="r"'
        return 401, {"WWW-Authenticate": realm}, b""

    with serving(registry) as server:
        file.write_text(json.dumps({"auths": {server.address: {"identitytoken": "lasting"}}}))
        assert ask(server.address, RegistryOptions(5.0, credentials=file)) == b"in"
        assert "scope=repository%3Aapp%3Apull" in (server.asked[1][1] or "")


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (200, b"{}", "contains no token"),
        (200, b'{"token": "a\\nb"}', "contains no token"),
        (200, b"no json", "not a valid token"),
        (200, b"x" * 300_000, "larger than"),
        (403, b"", "did not issue a token .403."),
    ],
)
def test_invalid_token_response_raises_image_error(status: int, body: bytes, said: str) -> None:
    """IMAGE-011."""

    def registry(path: str, _said: str | None) -> Answer:
        if path.startswith("/token"):
            return status, {}, body
        realm = f'Bearer realm="http://{server.address}/token"'
        return 401, {"WWW-Authenticate": realm}, b""

    with serving(registry) as server, pytest.raises(ImageError, match=said):
        ask(server.address)


def test_wrong_password_is_tried_once_and_not_shown(tmp_path: Path) -> None:
    """Registries lock accounts after repeated failures."""
    with serving(lambda _path, _said: (401, {"WWW-Authenticate": "Basic"}, b"")) as registry:
        with pytest.raises(ImageUnavailableError, match="denied access to 'lager'") as caught:
            ask(registry.address, with_login(tmp_path, registry.address))
        assert len(registry.asked) == 2
    assert PASSWORD not in str(caught.value)


@pytest.mark.parametrize("header", ["Negotiate", ""])
def test_unknown_auth_scheme_reports_that_login_is_required(header: str) -> None:
    with (
        serving(lambda _path, _said: (401, {"WWW-Authenticate": header}, b"")) as registry,
        pytest.raises(ImageUnavailableError, match=r"requires a login .401."),
    ):
        ask(registry.address)


def test_only_transient_http_errors_are_retried_with_backoff() -> None:
    """IMAGE-002."""
    answers = [503, 429, 502, 200]
    pauses: list[float] = []
    with serving(lambda _path, _said: (answers.pop(0), {}, b"in")) as registry:
        assert ask(registry.address, RegistryOptions(5.0, pause=pauses.append)) == b"in"
        answers[:] = [418]
        with pytest.raises(ImageUnavailableError, match="returned HTTP 418"):
            ask(registry.address)
    assert pauses == [0.2, 0.5, 1.0]


LIMIT = b'{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your pull\\n limit."}]}'
DATE = "Wed, 21 Oct 2026 07:28:00 GMT"


def test_retry_after_is_honored_within_the_deadline() -> None:
    """IMAGE-017."""
    headers = {"Retry-After": "40"}
    answers: list[Answer] = [(429, headers, LIMIT), (503, headers, b""), (200, {}, b"in")]
    pauses: list[float] = []
    with serving(lambda _path, _said: answers.pop(0)) as registry:
        access = RegistryOptions(5.0, pause=pauses.append).within(100.0)
        assert ask(registry.address, access) == b"in"
    assert pauses == [40.0, 40.0]


def test_retry_after_date_is_relative_to_the_response_date() -> None:
    """Devices may have no real-time clock (IMAGE-017)."""
    assert (
        parse_retry_after({"Retry-After": DATE.replace("00 GMT", "40 GMT"), "Date": DATE}) == 40.0
    )
    assert parse_retry_after({"Retry-After": DATE, "Date": DATE.replace("00 GMT", "40 GMT")}) == 0.0


def test_rate_limit_with_long_retry_after_fails_immediately_with_a_hint(tmp_path: Path) -> None:
    """IMAGE-017."""
    pauses: list[float] = []
    answer = (429, {"Retry-After": "3600"}, LIMIT)
    with serving(lambda _path, _said: answer) as registry:
        access = RegistryOptions(5.0, pause=pauses.append)
        for patience in (access, access.within(100.0), access.within(90_000.0)):
            with pytest.raises(ImageUnavailableError) as caught:
                ask(registry.address, patience)
            assert "429 (You have reached your pull limit.) and asks to retry after 3600 s" in str(
                caught.value
            )
            assert "may raise the rate limit: set ROOST_REGISTRY_AUTH" in str(caught.value)
        login = replace(access, credentials=with_login(tmp_path, registry.address).credentials)
        with pytest.raises(ImageUnavailableError, match=r"3600 s$"):
            ask(registry.address, login)
    assert pauses == []


@pytest.mark.parametrize(
    "headers", [{"Retry-After": "soon"}, {"Retry-After": "\u00b2"}, {"Retry-After": DATE}]
)
@pytest.mark.parametrize("body", [b"", b"[]", b'{"errors":[]}', b'{"errors":[{"message":5}]}'])
def test_malformed_retry_after_and_error_body_are_ignored(
    headers: dict[str, str], body: bytes
) -> None:
    """IMAGE-017."""
    assert parse_retry_after(headers) is None
    assert describe_busy_response(503, body, None, has_login=False) == "503"


def test_untrusted_certificate_is_a_permanent_error() -> None:
    """IMAGE-015."""
    import httpx  # noqa: PLC0415 - for this test alone

    assert is_permanent_error(httpx.ConnectError("[SSL: CERTIFICATE_VERIFY_FAILED] self-signed"))
    assert is_permanent_error(httpx.UnsupportedProtocol("x"))
    assert not is_permanent_error(httpx.ConnectError("refused"))


@pytest.mark.parametrize("content", [None, "this is no certificate"])
def test_unreadable_ca_file_error_names_the_setting(tmp_path: Path, content: str | None) -> None:
    """IMAGE-015."""
    file = tmp_path / "ca.pem"
    if content is not None:
        file.write_text(content)
    with pytest.raises(ImageUnavailableError, match="ROOST_REGISTRY_CA"):
        ask("127.0.0.1:1", RegistryOptions(1.0, ca_file=file))


def test_bearer_challenge_without_a_realm_is_rejected() -> None:
    with (
        RegistryClient(RegistryOptions(1.0), parse("oci://127.0.0.1:1/a")) as talk,
        pytest.raises(ImageRejectedError),
    ):
        talk._authorize(AuthChallenge("bearer"))


def test_ssl_context_disables_strict_x509_verification(monkeypatch: pytest.MonkeyPatch) -> None:
    """Python 3.13 rejects CAs without a key identifier, which older OpenSSL omitted."""
    make = ssl.create_default_context

    def strict(*args: Any, **more: Any) -> ssl.SSLContext:
        context = make(*args, **more)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)
    connection_errors._trust_of.cache_clear()
    assert not connection_errors.registry_ssl_context(None).verify_flags & ssl.VERIFY_X509_STRICT
