"""Images: what is accepted, and how one gets into a registry."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import wasmtime
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_public_key,
)
from nacl.secret import SecretBox
from roost.chassis.settings import BrokerSettings
from roost.client.image_resolver import docker_credentials_file
from roost.client.mqtt.connection import BrokerConnection
from roost.images.reference import parse
from roost.images.signature import InvalidKeyError
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import STATE
from roost.site.broker import BrokerLaunchPlan
from roost.site.signing.private_keys import load_private_key
from roost.wire.blob import BLOB_SIGNATURES

from tests.images.cosign3 import attach, bundle_of
from tests.images.real_registry import HTPASSWD, docker_registry, login_file
from tests.support.cli import CommandResult
from tests.support.full_disk import fill_the_disk
from tests.support.ports import free_port
from tests.support.success_messages import breaks

WASM = b"\0asm\x01\0\0\0" + b"program" * 1000
LARGE = WASM + bytes(2 * 1024**2)
EXAMPLES = Path(__file__).parents[3] / "examples"


def digest(body: bytes) -> str:
    """As registries write it."""
    return "sha256:" + hashlib.sha256(body).hexdigest()


@dataclass
class Store:
    """A registry's memory."""

    blobs: dict[str, bytes] = field(default_factory=dict)
    manifests: dict[str, bytes] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)


def handler(store: Store) -> type[BaseHTTPRequestHandler]:
    """A registry that takes pushes, strict about digests and order."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self, status: int, **headers: str) -> None:
            store.asked.append(f"{self.command} {status}")
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def do_HEAD(self) -> None:
            self.answer(200 if self.path.rpartition("/")[2] in store.blobs else 404)

        def do_POST(self) -> None:
            self.answer(202, Location="/v2/some/where/blobs/uploads/1?state=a%2Fb")

        def do_PUT(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            path, _, query = self.path.partition("?")
            if "/manifests/" in path:
                layers = json.loads(body)["layers"]
                known = all(layer["digest"] in store.blobs for layer in layers)
                store.manifests[path.rpartition("/")[2]] = body
                self.answer(201 if known else 400)
            elif query == f"state=a%2Fb&digest={digest(body).replace(':', '%3A')}":
                store.blobs[digest(body)] = body
                self.answer(201)
            else:
                self.answer(400)

        def log_message(self, *_: object) -> None:
            """Tests are silent."""

    return Handler


@pytest.fixture
def registry() -> Iterator[tuple[str, Store]]:
    """A registry in this process: its host, and what it got."""
    store = Store()
    server = ThreadingHTTPServer(("127.0.0.1", 0), handler(store))
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield f"127.0.0.1:{server.server_address[1]}", store
    server.shutdown()
    server.server_close()
    thread.join()


@pytest.fixture
def app(tmp_path: Path) -> Path:
    """A Wasm file."""
    file = tmp_path / "app.wasm"
    file.write_bytes(WASM)
    return file


def test_push_uploads_blobs_and_prints_the_manifest_digest(
    registry: tuple[str, Store], roost: Callable[..., CommandResult], app: Path
) -> None:
    host, store = registry
    answer = roost("image", "push", app, f"oci://{host}/tools/counter:v1")
    assert answer.code == 0, answer
    manifest = store.manifests["v1"]
    assert answer.out.strip() == f"oci://{host}/tools/counter@{digest(manifest)}"
    assert parse(answer.out.strip()).digest == digest(manifest).removeprefix("sha256:")
    content = json.loads(manifest)
    assert content["config"]["mediaType"] == "application/vnd.wasm.config.v0+json"
    assert store.blobs[content["layers"][0]["digest"]] == WASM
    config = json.loads(store.blobs[content["config"]["digest"]])
    assert config["layerDigests"] == [digest(WASM)]


def test_repeated_push_uploads_no_blobs_and_prints_the_same_reference(
    registry: tuple[str, Store], roost: Callable[..., CommandResult], app: Path
) -> None:
    host, store = registry
    first = roost("image", "push", app, f"oci://{host}/counter")
    store.asked.clear()
    assert roost("image", "push", app, f"oci://{host}/counter").out == first.out
    assert store.asked == ["HEAD 200", "HEAD 200", "PUT 201"]
    assert list(store.manifests) == ["latest"]


def test_rejecting_or_unreachable_registry_exits_with_code_1(
    registry: tuple[str, Store], roost: Callable[..., CommandResult], app: Path
) -> None:
    host, store = registry
    store.blobs = Forgetful()
    refused = roost("image", "push", app, f"oci://{host}/counter:v1")
    assert refused.code == 1
    assert "/v2/counter/manifests/v1" in refused.err
    assert "HTTP 400 for PUT" in refused.err
    gone = roost("image", "push", app, f"oci://127.0.0.1:{free_port()}/counter")
    assert gone.code == 1


class Forgetful(dict[str, bytes]):
    """Keeps nothing."""

    def __setitem__(self, key: str, value: bytes) -> None:
        """Drop it."""


@pytest.mark.parametrize(
    ("target", "said"),
    [
        ("h/n", "oci://host/name"),
        ("oci://H/UPPER", "oci://host/name"),
        ("oci://h/n:", "oci://host/name"),
        ("oci://h/n@sha256:" + "0" * 64, "push to a tag"),
    ],
)
def test_invalid_push_target_is_rejected(
    roost: Callable[..., CommandResult], app: Path, target: str, said: str
) -> None:
    answer = roost("image", "push", app, target)
    assert answer.code == 2
    assert said in answer.err


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"\0asm\x0d\0\x01\0rest", "cannot be run: it is a corrupt Wasm component"),
        (b"(module)", "is not a Wasm module"),
        (b"", "is not a Wasm module"),
    ],
)
def test_invalid_wasm_file_is_rejected_before_pushing(
    roost: Callable[..., CommandResult], tmp_path: Path, content: bytes, said: str
) -> None:
    (tmp_path / "x.wasm").write_bytes(content)
    answer = roost("image", "push", "x.wasm")
    assert answer.code == 2
    assert said in answer.err


@pytest.fixture
def docker(tmp_path: Path) -> Iterator[str]:
    """Debian's docker-registry, which wants a password."""
    (tmp_path / "htpasswd").write_text(HTPASSWD)
    auth = f"auth:\n  htpasswd: {{realm: here, path: {tmp_path}/htpasswd}}\n"
    with docker_registry(tmp_path / "registry", auth) as host:
        login_file(tmp_path / "logins.json", host)
        yield host


@pytest.mark.system
@breaks("SIGNED")
def test_push_list_inspect_sign_verify_and_pull_work_on_a_real_registry(
    roost: Callable[..., CommandResult], docker: str, tmp_path: Path
) -> None:
    """IMAGE-031."""
    program = EXAMPLES / "word-count/word-count.wasm"
    tag = f"oci://{docker}/tools/count:v1"
    login = ("--auth", "logins.json")
    assert "requires a login" in roost("image", "push", program, tag).err
    image = roost("image", "push", program, tag, *login).out.strip()
    assert image.startswith(f"oci://{docker}/tools/count@sha256:")
    (row,) = roost("image", "list", f"oci://{docker}/tools/count", *login, "--json").json
    assert (row["tag"], row["size"], row["signatures"]) == ("v1", program.stat().st_size, 0)
    assert row["image"] == image.replace("@", ":v1@")
    seen = roost("image", "show", tag, *login)
    assert "wasi_command: yes" in seen.out
    assert "_start (func)" in seen.out

    roost("image", "keygen", "ours")
    roost("image", "keygen", "theirs")
    unsigned = roost("image", "verify", tag, "--key", "ours.pub", *login)
    assert unsigned.code == 1
    assert "none of its 0 signatures is by ours.pub; sign it" in unsigned.err
    assert (
        "signed; the signature is" in roost("image", "sign", tag, "--key", "ours.key", *login).out
    )
    again = roost("image", "sign", image, "--key", "ours.key", *login)
    assert "already signed" in again.out
    assert roost("image", "sign", tag, "--key", "theirs.key", *login).code == 0
    both = ("--key", "nobody.pub", "--key", "ours.pub")
    roost("image", "keygen", "nobody")
    assert roost("image", "verify", image, *both, *login).out.strip().endswith("by ours.pub")
    assert roost("image", "verify", image, "--key", "nobody.pub", *login).code == 1
    (row,) = roost("image", "list", f"oci://{docker}/tools/count", *login, "--json").json
    assert row["signatures"] == 2

    pulled = roost("image", "pull", tag, *login)
    assert pulled.code == 0, pulled
    assert (tmp_path / "count-v1.wasm").read_bytes() == program.read_bytes()
    missing = roost("image", "pull", f"oci://{docker}/tools/count:v2", *login)
    assert missing.code == 1
    assert "no such image" in missing.err
    assert not (tmp_path / "count-v2.wasm").exists()

    (tmp_path / "large.wasm").write_bytes(LARGE)
    large = roost("image", "push", "large.wasm", f"oci://{docker}/large", *login).out.strip()
    assert_size_is_limited(roost, large, *login)


@pytest.mark.system
def test_a_blob_is_listed_signed_and_pulled(
    roost: Callable[..., CommandResult], broker: BrokerLaunchPlan, tmp_path: Path
) -> None:
    """Pushing a signed blob again keeps its signature (IMAGE-032)."""
    at = ("--broker", broker.url)
    program = EXAMPLES / "word-count/word-count.wasm"
    assert "no images yet" in roost("image", "list", *at).out
    image = roost("image", "push", program, *at).out.strip()
    (row,) = roost("image", "list", *at, "--json").json
    assert (row["image"], row["from"], row["tasks"]) == (image, "broker (operator)", 0)
    roost("image", "keygen", "ours")
    assert roost("image", "verify", image, "--key", "ours.pub", *at).code == 1
    assert "signed at the broker" in roost("image", "sign", image, "--key", "ours.key", *at).out
    assert roost("image", "verify", image, "--key", "ours.pub", *at).code == 0
    assert roost("image", "push", program, *at).out.strip() == image
    assert roost("image", "verify", image, "--key", "ours.pub", *at).code == 0
    assert roost("image", "pull", image, "-o", "back.wasm", *at).code == 0
    assert (tmp_path / "back.wasm").read_bytes() == program.read_bytes()
    gone = roost("image", "pull", f"blob:operator/{'0' * 64}", *at, "--timeout", "0.5")
    assert gone.code == 1
    assert "was not found on the broker" in gone.err
    (tmp_path / "large.wasm").write_bytes(LARGE)
    assert_size_is_limited(roost, roost("image", "push", "large.wasm", *at).out.strip(), *at)
    others = roost("image", "sign", f"blob:manager/{'0' * 64}", "--key", "ours.key", *at)
    assert others.code in (1, 2)


@pytest.mark.system
def test_removed_image_is_listed_with_the_original_wording(
    roost: Callable[..., CommandResult], broker: BrokerLaunchPlan
) -> None:
    """Scripts compare these words, so they stay as the first release had them."""
    image = f"blob:operator/{'0' * 64}"
    ended = TaskState(task_id="t", state=TaskStatus.SUCCEEDED, image=image)
    with BrokerConnection.connect(broker.url) as wire:
        wire.publish(STATE.format(task_id="t"), ended, retain=True, expiry_s=None)
    (row,) = roost("image", "list", "--broker", broker.url, "--json").json
    assert (row["image"], row["from"]) == (image, "broker, no more")


@pytest.mark.system
def test_cosign_3_signature_is_verified_and_listed(
    roost: Callable[..., CommandResult], tmp_path: Path, app: Path
) -> None:
    """The signature artifact gets no separate row (IMAGE-035)."""
    roost("image", "keygen", "ours")
    with docker_registry(tmp_path / "registry") as host:
        image = roost("image", "push", app, f"oci://{host}/app:v1").out.strip()
        manifest = image.rpartition(":")[2]
        key = load_private_key(tmp_path / "ours.key", str)
        attach(f"http://{host}/v2/app", manifest, bundle_of(key, manifest))
        assert "is signed by ours.pub" in roost("image", "verify", image, "--key", "ours.pub").out
        (row,) = roost("image", "list", f"oci://{host}/app", "--json").json
    assert (row["tag"], row["signatures"]) == ("v1", 1)


def assert_size_is_limited(roost: Callable[..., CommandResult], image: str, *options: str) -> None:
    """Whatever the refusal of a large program names lets somebody have it (IMAGE-010)."""
    refused = roost("image", "pull", image, *options, "--max-mb", "1")
    assert refused.code == 2, refused
    assert f"has {len(LARGE)} bytes, the limit is 1048576" in refused.err
    assert "(ROOST_IMAGES_MAX_MB, or --max-mb)" in refused.err
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("ROOST_IMAGES_MAX_MB", "1")
        assert roost("image", "show", image, *options).code == 2
        assert roost("image", "pull", image, *options, "--max-mb", "3", "-o", "l.wasm").code == 0
        environment.setenv("ROOST_IMAGES_MAX_MB", "3")
        assert roost("image", "pull", image, *options, "-o", "l.wasm").code == 0


@pytest.mark.system
def test_malformed_signatures_of_another_publisher_do_not_break_the_list(
    roost: Callable[..., CommandResult], broker: BrokerLaunchPlan, app: Path
) -> None:
    at = ("--broker", broker.url)
    image = roost("image", "push", app, *at).out.strip()
    with BrokerConnection.connect_as(BrokerSettings(broker=broker.url)) as wire:
        topic = BLOB_SIGNATURES.format(owner="stranger", sha256="0" * 64)
        wire.publish(topic, b"garbage", retain=True, expiry_s=None)
    listed = roost("image", "list", *at, "--json")
    assert listed.code == 0, listed
    assert [row["image"] for row in listed.json] == [image]


def test_signing_a_file_writes_a_detached_base64_signature(
    roost: Callable[..., CommandResult], app: Path
) -> None:
    """The format matches `cosign sign-blob` (IMAGE-032)."""
    roost("image", "keygen", "ours")
    assert roost("image", "sign", app, "--key", "ours.key").code == 0
    beside = app.with_name("app.wasm.sig")
    public = load_pem_public_key(app.with_name("ours.pub").read_bytes())
    assert isinstance(public, ec.EllipticCurvePublicKey)
    public.verify(base64.b64decode(beside.read_text()), app.read_bytes(), ec.ECDSA(SHA256()))
    assert roost("image", "verify", app, "--key", "ours.pub").code == 0
    app.write_bytes(WASM + b"changed")
    assert roost("image", "verify", app, "--key", "ours.pub").code == 1
    beside.write_text("?")
    assert "is not a signature in base64" in roost("image", "verify", app, "--key", "ours.pub").err
    offered = roost("image", "push", app)
    assert (offered.code, "is not a signature in base64" in offered.err) == (2, True), offered


@pytest.mark.parametrize("password", ["", "geheim"])
def test_keygen_creates_a_private_key_with_an_optional_password(
    roost: Callable[..., CommandResult], app: Path, monkeypatch: pytest.MonkeyPatch, password: str
) -> None:
    """Only the file's owner can read the private key."""
    monkeypatch.setenv("COSIGN_PASSWORD", password)
    made = roost("image", "keygen", "ours")
    assert "ROOST_IMAGE_KEYS" in made.out
    key = app.with_name("ours.key")
    assert key.stat().st_mode & 0o077 == 0
    assert roost("image", "sign", app, "--key", "ours.key").code == 0
    assert "already exists" in roost("image", "keygen", "ours").err
    monkeypatch.setenv("COSIGN_PASSWORD", "falsch")
    wrong = roost("image", "sign", app, "--key", "ours.key")
    assert (wrong.code == 2) == bool(password)
    assert ("the password is wrong" in wrong.err) == bool(password)


def test_full_disk_leaves_no_partial_key_pair(
    roost: Callable[..., CommandResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        fill_the_disk(patch, after=1)
        failed = roost("image", "keygen", "ours")
        assert (failed.code, "cannot write ours.key: No space left" in failed.err) == (1, True)
        assert list(tmp_path.glob("ours*")) == []
    assert roost("image", "keygen", "ours").code == 0
    (tmp_path / "ours.pub").unlink()
    alone = roost("image", "keygen", "ours")
    assert (alone.code, "openssl ec -in ours.key -pubout -out ours.pub" in alone.err) == (2, True)


def cosign_key(password: bytes) -> tuple[ec.EllipticCurvePrivateKey, bytes]:
    """Make a key and seal it as the specification says that cosign does."""
    key = ec.generate_private_key(ec.SECP256R1())
    der = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    salt, nonce = b"s" * 32, b"n" * 24
    sealed = SecretBox(Scrypt(salt, 32, 1024, 8, 1).derive(password)).encrypt(der, nonce)
    text = {
        "kdf": {"name": "scrypt", "params": {"N": 1024, "r": 8, "p": 1}, "salt": b64(salt)},
        "cipher": {"name": "nacl/secretbox", "nonce": b64(nonce)},
        "ciphertext": b64(sealed.ciphertext),
    }
    name = b"ENCRYPTED SIGSTORE PRIVATE KEY"
    body = base64.encodebytes(json.dumps(text).encode())
    return key, b"-----BEGIN %s-----\n%s-----END %s-----\n" % (name, body, name)


def asking(name: str = "scrypt", **params: float) -> str:
    """What says how a key is encrypted, and how much that shall cost."""
    kdf = {"name": name, "params": {"N": 1024, "r": 8, "p": 1, **params}, "salt": ""}
    return json.dumps({"kdf": kdf, "cipher": {"name": "nacl/secretbox", "nonce": ""}})


def b64(content: bytes) -> str:
    """As text."""
    return base64.b64encode(content).decode()


def test_cosign_encrypted_key_is_loaded_with_bounded_scrypt_parameters(tmp_path: Path) -> None:
    """IMAGE-031."""
    key, pem = cosign_key(b"geheim")
    file = tmp_path / "cosign.key"
    file.write_bytes(pem)
    found = load_private_key(file, lambda: "geheim")
    assert found.private_numbers() == key.private_numbers()
    with pytest.raises(InvalidKeyError, match="the password is wrong"):
        load_private_key(file, lambda: "falsch")
    head, body, end = pem.decode().partition("-----\n")[0], "", pem.decode().splitlines()[-1]
    for change, said in (
        (asking(name="argon"), "^[^ ]* is encrypted with argon and nacl/secretbox.*image keygen"),
        ("[]", "not a valid cosign key"),
        (asking(N=1 << 31), "^[^ ]* requires scrypt with N=2.15e.09, r=8, p=1, .*image keygen"),
        (asking(r=1 << 31), "requires scrypt"),
        (asking(p=1 << 31), "requires scrypt"),
        (asking(N=10**400), "not a valid cosign key"),
        (asking(N=float("inf")), "not a valid cosign key"),
        (asking(N=1023), "not a valid cosign key"),
    ):
        body = base64.b64encode(change.encode()).decode()
        file.write_text(f"{head}-----\n{body}\n{end}\n")
        with pytest.raises(InvalidKeyError, match=said):
            load_private_key(file, lambda: "geheim")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (None, "No such file"),
        ("text", "is not a PEM private key"),
        ("-----BEGIN PUBLIC KEY-----\nAA==\n-----END PUBLIC KEY-----\n", "not a PEM private key"),
    ],
)
def test_invalid_private_key_is_a_usage_error(
    roost: Callable[..., CommandResult], app: Path, content: str | None, said: str
) -> None:
    if content is not None:
        app.with_name("x.key").write_text(content)
    answer = roost("image", "sign", app, "--key", "x.key")
    assert answer.code == 2
    assert said in answer.err


@pytest.mark.parametrize(
    ("image", "said"),
    [
        ("missing.wasm", "No such file"),
        ("blob:operator/123", "write blob:OWNER/SHA256"),
        ("oci://h/X", "write oci://host/name:tag"),
    ],
)
def test_invalid_image_reference_is_rejected_with_the_expected_form(
    roost: Callable[..., CommandResult], image: str, said: str
) -> None:
    answer = roost("image", "show", image)
    assert answer.code == 2
    assert said in answer.err


def test_inspect_identifies_a_library_and_rejects_a_corrupt_module(
    roost: Callable[..., CommandResult], app: Path
) -> None:
    app.write_bytes(bytes(wasmtime.wat2wasm('(module (func (export "add")))')))
    shown = roost("image", "show", app)
    assert "wasi_command: no" in shown.out
    assert "exports no function _start" in shown.out
    (row,) = roost("image", "show", app, "--json").json
    assert (row["exports"], row["imports"]) == (["add (func)"], [])
    app.write_bytes(WASM)
    assert "corrupt Wasm module" in roost("image", "show", app).err


def test_docker_config_is_used_unless_it_has_a_credential_helper(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    assert docker_credentials_file() is None
    file = tmp_path / "config.json"
    file.write_text('{"auths": {}}')
    assert docker_credentials_file() == file
    file.write_text('{"auths": {}, "credsStore": "desktop"}')
    assert docker_credentials_file() is None


def test_pull_writes_through_symlinks_and_pipes_and_to_stdout(
    roost: Callable[..., CommandResult], tmp_path: Path
) -> None:
    """Replacing the target instead would let root overwrite /dev/null."""
    (tmp_path / "app.wasm").write_bytes(WASM)
    (tmp_path / "old").write_bytes(b"old")
    (tmp_path / "link").symlink_to("old")
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    try:
        assert roost("image", "pull", "app.wasm", "-o", "link").code == 0
        assert roost("image", "pull", "app.wasm", "-o", "pipe").code == 0
        assert (tmp_path / "pipe").is_fifo()
        assert os.read(reader, len(WASM) + 1) == WASM
    finally:
        os.close(reader)
    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "old").read_bytes() == WASM
    printed = roost("image", "pull", "app.wasm", "-o", "-")
    assert (printed.code, printed.out) == (0, WASM.decode())
    assert not (tmp_path / "-").exists()
