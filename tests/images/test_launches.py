"""Real processes: a manager, a board beside the registry, one that reaches only the broker."""

import hashlib
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
import wasmtime
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from roost.chassis.received_message import ReceivedMessage
from roost.images.push import ACTIONS, push_image, push_signature
from roost.images.reference import ImageReference, parse
from roost.images.registry_client import RegistryClient
from roost.images.registry_options import RegistryOptions
from roost.images.signature import ImageDigests, build_payload, sign

from tests.system.hostile.processes import Client, Service

from ..conftest import Mosquitto, mosquitto_path  # noqa: TID252 - the tests are no package
from .real_registry import HTPASSWD, docker_registry, login_file

pytestmark = pytest.mark.system
KEY = ec.generate_private_key(ec.SECP256R1())


def program(text: str) -> bytes:
    """Return a program that prints a text."""
    return bytes(
        wasmtime.wat2wasm(
            '(module (import "wasi_snapshot_preview1" "fd_write"'
            " (func $write (param i32 i32 i32 i32) (result i32)))"
            f' (memory (export "memory") 1) (data (i32.const 16) "{text}")'
            f' (data (i32.const 0) "\\10\\00\\00\\00\\{len(text):02x}\\00\\00\\00")'
            ' (func (export "_start") (drop (call $write'
            " (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"
        )
    )


class Site:
    """Everything that one test of launches needs."""

    def __init__(self, host: str, logins: Path, client: Client) -> None:
        """Begin."""
        self.host, self.client = host, client
        self.access = RegistryOptions(60.0, credentials=logins)

    def push(self, tag: str, text: str) -> ImageReference:
        """Push a program that prints a text."""
        where = parse(f"oci://{self.host}/team/app:{tag}")
        with RegistryClient(self.access, where, ACTIONS) as talk:
            return push_image(talk, program(text))

    def sign(self, image: ImageReference) -> None:
        """Sign an image as cosign would."""
        manifest = image.digest or ""
        made = sign(KEY, ImageDigests("", manifest), build_payload(image, manifest))
        with RegistryClient(self.access, image, ACTIONS) as talk:
            push_signature(talk, manifest, made)

    def launch(self, task: str, proplet: str, image: str) -> None:
        """Launch a task that prints to a topic."""
        body = {
            "task_id": task, "proplet": proplet, "image": image, "deadline_s": 600,
            "outputs": [{"file": "stdout", "topic": f"printed/{task}"}],
        }  # fmt: skip
        order = ("tasks/launch", json.dumps(body).encode())
        self.client.send_until_answered(order, f"tasks/{task}/state", lambda _: True)

    def end(self, task: str) -> Any:
        """Wait for a task's final state."""
        final = {"succeeded", "failed", "expired"}
        wanted = self._await(
            f"tasks/{task}/state", lambda each: json.loads(each.payload)["state"] in final
        )
        return json.loads(wanted.payload)

    def printed(self, task: str) -> bytes:
        """Return what a task printed."""
        return self._await(f"printed/{task}", lambda _: True).payload

    def _await(self, topic: str, wanted: Callable[[ReceivedMessage], bool]) -> ReceivedMessage:
        """Wait for a message."""
        assert self.client.wait(topic, wanted)
        return next(m for m in self.client._heard if m.topic == topic and wanted(m))


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder for all of it."""
    return tmp_path_factory.mktemp("site")


@pytest.fixture(scope="module")
def site(folder: Path) -> Iterator[Site]:
    """Run it all once for this file."""
    if mosquitto_path() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    (folder / "htpasswd").write_text(HTPASSWD)
    public = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (folder / "team.pub").write_bytes(public)
    (folder / "workloads").mkdir()
    (folder / "broker").mkdir()
    broker = Mosquitto(folder / "broker", persistence=False)
    broker.start()
    auth = f"auth:\n  htpasswd: {{realm: here, path: {folder}/htpasswd}}\n"
    try:
        with docker_registry(folder / "registry", auth) as host:
            logins = login_file(folder / "logins.json", host)
            with services(folder, broker.url, logins):
                client = Client(broker.url)
                yield Site(host, logins, client)
                client.close()
    finally:
        broker.kill()


@contextmanager
def services(folder: Path, url: str, logins: Path) -> Iterator[None]:
    """Run the manager and both boards; only the near one and the manager have a login."""
    known = {"ROOST_REGISTRY_AUTH": str(logins)}
    far = {"ROOST_IMAGE_SOURCE": "broker", "ROOST_IMAGE_KEYS": str(folder / "team.pub")}
    workloads = {"ROOST_WORKLOADS": str(folder / "workloads")}
    with ExitStack() as stack:
        stack.enter_context(Service("manager", url, folder / "manager", **workloads, **known))
        for name, more in (("near", known), ("far", far)):
            settings = {"ROOST_PROPLET_ID": name, "ROOST_FETCH_TIMEOUT_S": "60", **more}
            stack.enter_context(Service("proplet", url, folder / name, **settings))
        yield


def test_tag_is_resolved_to_a_digest_at_each_launch(site: Site) -> None:
    """IMAGE-001."""
    first = site.push("moves", "one")
    tag = f"oci://{site.host}/team/app:moves"
    site.launch("t1", "near", tag)
    state = site.end("t1")
    assert state["state"] == "succeeded", state
    assert state["image"] == f"{tag}@sha256:{first.digest}"
    assert site.printed("t1") == b"one"
    second = site.push("moves", "two")
    site.launch("t2", "near", tag)
    assert site.end("t2")["image"].endswith(second.digest or "?")
    assert site.printed("t2") == b"two"


def test_missing_tag_fails_the_task_with_a_suggested_fix(site: Site) -> None:
    """IMAGE-002."""
    site.launch("t3", "near", f"oci://{site.host}/team/app:none")
    state = site.end("t3")
    assert (state["state"], state["reason"]) == ("failed", "image_unavailable")
    assert "no such image" in state["message"]
    assert "push it, or check name and tag" in state["message"]


def test_device_without_registry_access_runs_only_signed_images_via_broker(
    site: Site, folder: Path
) -> None:
    """IMAGE-020, IMAGE-030."""
    image = site.push("far", "far away")
    site.launch("t4", "far", str(image))
    state = site.end("t4")
    assert (state["state"], state["reason"]) == ("failed", "image_refused")
    assert "must be signed by" in state["message"]
    assert "roost image sign --key KEY" in state["message"]
    other = site.push("far2", "signed and far")
    site.sign(other)
    site.launch("t5", "far", f"oci://{site.host}/team/app:far2")
    state = site.end("t5")
    assert state["state"] == "succeeded", state
    assert site.printed("t5") == b"signed and far"
    sha256 = hashlib.sha256(program("signed and far")).hexdigest()
    assert site.client.has_received(f"blobs/manager/{sha256}/manifest")
    assert site.client.has_received(f"blobs/manager/{other.digest}/signatures")
    assert (folder / "far/images" / f"{sha256}.wasm").exists()
