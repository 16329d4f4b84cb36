"""Against a real registry: Debian's docker-registry, where it is installed."""

import hashlib
import re
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.images import registry_client as talk_module
from roost.images import registry_options
from roost.images.errors import (
    ImageError,
    ImageNotFoundError,
    ImageRejectedError,
    ImageUnavailableError,
)
from roost.images.push import ACTIONS, push_image, push_signature
from roost.images.reference import ImageReference, parse
from roost.images.registry import Registry
from roost.images.registry_client import RegistryClient
from roost.images.registry_options import RegistryOptions
from roost.images.signature import Signature

from .real_registry import (
    HTPASSWD,
    PASSWORD,
    CertificateAuthority,
    FaultyRelay,
    TokenServer,
    docker_registry,
    login_file,
    make_ca,
)

pytestmark = pytest.mark.system
WASM = b"\0asm\x01\0\0\0" + bytes(range(256)) * 4000
LIMIT = 10**7
REGISTRY_TIMEOUT_S = 60.0
SILENCE_S = 3.0
TASK_S = 3600.0


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder for all registries of this file."""
    return tmp_path_factory.mktemp("registries")


@pytest.fixture(scope="module")
def authority(folder: Path) -> CertificateAuthority:
    """Return an authority that nobody else trusts."""
    return make_ca(folder / "authority")


@pytest.fixture(scope="module")
def open_host(folder: Path) -> Iterator[str]:
    """Run a registry without login and TLS."""
    with docker_registry(folder / "open") as host:
        yield host


@pytest.fixture(scope="module")
def locked_host(folder: Path, authority: CertificateAuthority) -> Iterator[str]:
    """Run a registry with a private authority's certificate and a password (basic)."""
    (folder / "htpasswd").write_text(HTPASSWD)
    auth = f"auth:\n  htpasswd: {{realm: here, path: {folder}/htpasswd}}\n"
    with docker_registry(folder / "locked", auth, authority.http) as host:
        yield host


@pytest.fixture(scope="module")
def tokens(authority: CertificateAuthority) -> Iterator[TokenServer]:
    """Run a server of tokens."""
    server = TokenServer(authority)
    yield server
    server.close()


@pytest.fixture(scope="module")
def token_host(folder: Path, tokens: TokenServer) -> Iterator[str]:
    """Run a registry that believes the tokens of a server (bearer)."""
    with docker_registry(folder / "token", tokens.config) as host:
        yield host


@pytest.fixture(scope="module")
def pushed(open_host: str) -> ImageReference:
    """Push an image to the open registry; return it by digest."""
    return push(RegistryOptions(REGISTRY_TIMEOUT_S), parse(f"oci://{open_host}/demo/app:v1"))


def push(access: RegistryOptions, where: ImageReference) -> ImageReference:
    """Push the image."""
    with RegistryClient(access, where, ACTIONS) as talk:
        return push_image(talk, WASM)


def pull(access: RegistryOptions, where: ImageReference, into: Path, limit: int = LIMIT) -> bytes:
    """Pull an image's program."""
    with Registry(access, limit).open_repository(where) as visit:
        visit.pull(visit.manifest().layer, into)
    return into.read_bytes()


def at(reference: ImageReference, host: str) -> ImageReference:
    """Return the same image at another address."""
    return ImageReference(host, reference.name, reference.tag, reference.digest)


def test_pull_by_tag_or_digest_returns_the_image_or_not_found(
    pushed: ImageReference, tmp_path: Path
) -> None:
    """IMAGE-010."""
    tagged = ImageReference(pushed.host, pushed.name, "v1", None)
    for where in (pushed, tagged):
        assert pull(RegistryOptions(REGISTRY_TIMEOUT_S), where, tmp_path / "found") == WASM
        (tmp_path / "found").unlink()
    for missing in ("demo/app:v2", "demo/other:v1", "demo/app@sha256:" + "0" * 64):
        with pytest.raises(ImageNotFoundError, match="no such image"):
            pull(
                RegistryOptions(REGISTRY_TIMEOUT_S),
                parse(f"oci://{pushed.host}/{missing}"),
                tmp_path / "found",
            )


def test_pinned_digest_is_unaffected_when_the_tag_moves(open_host: str, tmp_path: Path) -> None:
    """IMAGE-001."""
    tag = parse(f"oci://{open_host}/moving:latest")
    first = push(RegistryOptions(REGISTRY_TIMEOUT_S), tag)
    with RegistryClient(RegistryOptions(REGISTRY_TIMEOUT_S), tag, ACTIONS) as talk:
        second = push_image(talk, WASM + b"more")
    assert first != second
    assert pull(RegistryOptions(REGISTRY_TIMEOUT_S), first, tmp_path / "first") == WASM
    assert pull(RegistryOptions(REGISTRY_TIMEOUT_S), tag, tmp_path / "now") == WASM + b"more"


def test_an_image_that_is_too_large_is_not_fetched(pushed: ImageReference, tmp_path: Path) -> None:
    """IMAGE-010."""
    with pytest.raises(ImageRejectedError, match=f"{len(WASM)} bytes, the limit is 1000"):
        pull(RegistryOptions(REGISTRY_TIMEOUT_S), pushed, tmp_path / "found", limit=1000)
    assert not (tmp_path / "found").exists()


def test_corrupted_blob_fails_the_digest_check(
    open_host: str, folder: Path, tmp_path: Path
) -> None:
    """IMAGE-010."""
    where = parse(f"oci://{open_host}/damaged:v1")
    with RegistryClient(RegistryOptions(REGISTRY_TIMEOUT_S), where, ACTIONS) as talk:
        push_image(talk, WASM + b"damaged")
    sha256 = hashlib.sha256(WASM + b"damaged").hexdigest()
    (blob,) = (folder / "open").rglob(f"{sha256}/data")
    blob.write_bytes(WASM + b"DAMAGED")
    with pytest.raises(ImageRejectedError, match="does not match its digest and size"):
        pull(RegistryOptions(REGISTRY_TIMEOUT_S), where, tmp_path / "found")


def test_interrupted_download_resumes_with_range_requests(
    pushed: ImageReference, tmp_path: Path
) -> None:
    """IMAGE-012."""
    line = FaultyRelay(pushed.host, [200_000, 300_000, 100_000])
    try:
        access = RegistryOptions(REGISTRY_TIMEOUT_S, pause=lambda _s: None)
        assert pull(access, at(pushed, line.address), tmp_path / "found") == WASM
        assert line.cuts == []
        begins = [int(found) for found in re.findall(rb"Range: bytes=(\d+)-", line.asked)]
        assert len(begins) == 3
        assert 0 < begins[0] < begins[1] < begins[2] < len(WASM)
    finally:
        line.close()


def test_stalled_download_stops_at_the_deadline_and_can_resume(
    pushed: ImageReference, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The clock jumps during the retry pause, so machine speed does not matter (IMAGE-016)."""
    late = [0.0]
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + late[0])
    for module in (registry_options, talk_module):
        monkeypatch.setattr(module, "time", clock)

    def pause(_seconds: float) -> None:
        late[0] += TASK_S

    line = FaultyRelay(pushed.host, [200_000] * 9, silent=True)
    try:
        access = RegistryOptions(SILENCE_S, pause=pause).within(TASK_S)
        with pytest.raises(ImageUnavailableError, match="deadline passed"):
            pull(access, at(pushed, line.address), tmp_path / "found")
    finally:
        line.close()
    assert late == [TASK_S]
    held = (tmp_path / "found").stat().st_size
    assert 0 < held < len(WASM)
    assert pull(RegistryOptions(REGISTRY_TIMEOUT_S), pushed, tmp_path / "found") == WASM


def test_private_registry_requires_trusted_ca_and_correct_password(
    locked_host: str, authority: CertificateAuthority, tmp_path: Path
) -> None:
    """IMAGE-011, IMAGE-015."""
    access = RegistryOptions(REGISTRY_TIMEOUT_S, ca_file=authority.ca)
    by_tls = parse(f"oci://{locked_host}/team/app:v1")
    known = login_file(tmp_path / "known.json", by_tls.host)
    wrong = login_file(tmp_path / "wrong.json", by_tls.host, password="falsch")
    cases: list[tuple[RegistryOptions, str]] = [
        (RegistryOptions(REGISTRY_TIMEOUT_S, credentials=known), "ROOST_REGISTRY_CA"),
        (access, "requires a login .401.: set ROOST_REGISTRY_AUTH"),
        (
            RegistryOptions(REGISTRY_TIMEOUT_S, ca_file=authority.ca, credentials=wrong),
            "denied access to 'lager'",
        ),
    ]
    for lacking, said in cases:
        with pytest.raises(ImageUnavailableError, match=said):
            push(lacking, tls(by_tls))
    full = RegistryOptions(REGISTRY_TIMEOUT_S, ca_file=authority.ca, credentials=known)
    pinned = push(full, tls(by_tls))
    assert pull(full, tls(pinned), tmp_path / "found") == WASM


def tls(reference: ImageReference) -> ImageReference:
    """Return a reference that is spoken to with TLS although it is on this machine."""
    return Tls(reference.host, reference.name, reference.tag, reference.digest)


class Tls(ImageReference):
    """A registry on this machine that has TLS, which such ones need not have."""

    def base_url(self, plain_hosts: frozenset[str] = frozenset()) -> str:
        """Return its address."""
        assert not plain_hosts
        return f"https://{self.host}/v2/{self.name}"


def test_registry_without_tls_error_names_the_http_setting(open_host: str, tmp_path: Path) -> None:
    """IMAGE-014."""
    with pytest.raises(
        ImageUnavailableError, match=r"does not support TLS: .* ROOST_HTTP_REGISTRIES"
    ):
        pull(
            RegistryOptions(REGISTRY_TIMEOUT_S),
            tls(parse(f"oci://{open_host}/demo/app:v1")),
            tmp_path / "found",
        )


def test_local_tls_registry_error_suggests_another_host_name(
    locked_host: str, tmp_path: Path
) -> None:
    """Loopback registries are contacted over plain HTTP (IMAGE-014)."""
    with pytest.raises(
        ImageUnavailableError, match="if the registry uses TLS, use another host name"
    ):
        pull(
            RegistryOptions(REGISTRY_TIMEOUT_S),
            parse(f"oci://{locked_host}/demo/app:v1"),
            tmp_path / "found",
        )


def test_bearer_token_is_requested_with_minimal_scope(
    token_host: str, tokens: TokenServer, tmp_path: Path
) -> None:
    """IMAGE-011."""
    where = parse(f"oci://{token_host}/team/app:v1")
    known = RegistryOptions(
        REGISTRY_TIMEOUT_S, credentials=login_file(tmp_path / "known.json", token_host)
    )
    push(known, where)
    assert set(tokens.asked[-1].rpartition(":")[2].split(",")) == {"pull", "push"}
    tokens.asked.clear()
    assert pull(known, where, tmp_path / "found") == WASM
    assert tokens.asked == ["repository:team/app:pull"]
    with Registry(known, LIMIT).open_repository(where) as visit:
        assert visit.signatures(visit.manifest().sha256) == ()
    stranger = login_file(tmp_path / "wrong.json", token_host, password=f"not {PASSWORD}")
    for access, cure in (
        (RegistryOptions(REGISTRY_TIMEOUT_S), "set ROOST_REGISTRY_AUTH or --auth"),
        (
            RegistryOptions(REGISTRY_TIMEOUT_S, credentials=stranger),
            "correct the credentials in the file",
        ),
    ):
        with pytest.raises(
            ImageUnavailableError, match=f"{token_host} did not issue a token .401.: {cure}"
        ):
            pull(access, where, tmp_path / "other")


def test_pushed_signatures_accumulate_under_the_cosign_tag(pushed: ImageReference) -> None:
    """IMAGE-031."""
    sha256 = pushed.digest or ""
    with Registry(RegistryOptions(REGISTRY_TIMEOUT_S), LIMIT).open_repository(pushed) as visit:
        assert visit.signatures(sha256) == ()
        both = (Signature(b"one", b"{}"), Signature(b"two", b"[]"))
        for each in both:
            with RegistryClient(RegistryOptions(REGISTRY_TIMEOUT_S), pushed, ACTIONS) as talk:
                push_signature(talk, sha256, each)
        assert visit.signatures(sha256) == both
        assert sorted(visit.tags()) == [f"sha256-{sha256}.sig", "v1"]


def test_unreachable_registry_raises_image_error(tmp_path: Path) -> None:
    access = RegistryOptions(0.5, pause=lambda _s: None)
    with pytest.raises(ImageError, match=r"is the registry 127\.0\.0\.1:1 up"):
        pull(access, parse("oci://127.0.0.1:1/x:y"), tmp_path / "found")
