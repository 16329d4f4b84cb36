"""What the core's effects do outside: preparing files for phones, publishing what they made."""

import hashlib
from pathlib import Path
from typing import Any

import pytest
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import OutputsDelayed, OutputsSent
from roost.chassis.errors import BrokerRejectedError, FetchTimeoutError, PacketTooLargeError
from roost.chassis.transfer.blobs import file_sha256
from roost.chassis.transfer.file_publisher import FilePublisher, read_blob_list
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.ios_bridge.adapters.file_stores import FileCache, UploadStore
from roost.ios_bridge.adapters.key_certification import KeyCertifier
from roost.ios_bridge.adapters.output_publisher import OutputPublisher
from roost.ios_bridge.adapters.task_preparation import TaskFileFetcher
from roost.ios_bridge.core.effects import Prepare
from roost.ios_bridge.core.events import OutputsMissing, PreparationFailed, TaskFilesPrepared
from roost.protocol.task.consent import REQUEST_FILE, ConsentRequest
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskInput, TaskOutput, TaskSpec
from roost.protocol.task.runtimes import CONSENT_IMAGE
from roost.protocol.task.secure_sum.sums import PrivateSum
from roost.sums import PROGRAM

from tests.sums.devices import plan_for
from tests.support.memory_broker import MemoryTransport
from tests.support.registry import FakeRegistry

WASM = b"\0asm\1\0\0\0"
SHA = hashlib.sha256(WASM).hexdigest()
NOW, UNTIL = 100.0, 110.0


@pytest.fixture
def transport() -> MemoryTransport:
    """Return a broker that has one image and one topic."""
    return MemoryTransport({"some/topic": b"content"}, {("op", SHA): WASM})


@pytest.fixture
def preparer(tmp_path: Path, transport: MemoryTransport) -> TaskFileFetcher:
    """Return a preparer with an empty cache."""
    (tmp_path / "allowed").mkdir()
    registry = Registry(RegistryOptions(5.0, pause=lambda _s: None), 10_000)
    cache = FileCache(tmp_path / "files", 10_000)
    vouching, allowed = KeyCertifier(lambda: NOW), (tmp_path / "allowed",)
    return TaskFileFetcher(cache, transport, lambda: NOW, 30.0, registry, vouching, allowed)


def prepare(preparer: TaskFileFetcher, **spec: Any) -> Any:
    """Prepare a task and return what came of it."""
    task = TaskSpec(**{"image": f"blob:op/{SHA}", **spec})
    (event,) = preparer.prepare(Prepare("t", 1, task, UNTIL, device="phone"))
    return event


def test_consent_task_is_read_and_its_image_resolved_to_a_digest(
    preparer: TaskFileFetcher, tmp_path: Path
) -> None:
    """PHONE-104."""

    def ask(subject: str, name: str = REQUEST_FILE) -> Any:
        text = ConsentRequest(dataset="notes", subject=subject).encode().decode()
        return prepare(preparer, image=CONSENT_IMAGE, inputs=(TaskInput(name=name, text=text),))

    (guest := tmp_path / "allowed" / "guest.wasm").write_bytes(WASM)
    event = ask(f"file:{guest}")
    assert (event.request.subject, event.subject) == (f"file:{guest}", f"sha256:{SHA}")
    assert ask(f"blob:op/{SHA}").subject == f"sha256:{SHA}"
    assert ask("curves").subject == "curves"
    assert ask("program:script").outcome.reason is FailureReason.IMAGE_REFUSED
    assert ask("curves", name="other").outcome.reason is FailureReason.INPUT_UNAVAILABLE


def test_image_and_inputs_are_cached_by_digest(
    preparer: TaskFileFetcher, transport: MemoryTransport
) -> None:
    """PHONE-041."""
    inputs = (
        TaskInput(name="a", topic="some/topic"), TaskInput(name="b", blob=f"op/{SHA}"),
        TaskInput(name="c", text="häh"), TaskInput(name="d", base64="AAE="),
    )  # fmt: skip
    event = prepare(preparer, inputs=inputs)
    assert isinstance(event, TaskFilesPrepared)
    assert (event.image.name, event.image.sha256, event.image.size) == (SHA, SHA, len(WASM))
    contents = [b"content", WASM, "häh".encode(), b"\0\1"]
    assert [each.sha256 for each in event.inputs] == [
        hashlib.sha256(content).hexdigest() for content in contents
    ]
    assert [each.name for each in event.inputs] == ["a", "b", "c", "d"]
    for each in (event.image, *event.inputs):
        assert preparer.cache.find(each.sha256) is not None
    # Less than the time that is left, so that a failure is still heard.
    assert transport.waited == [8.0, 8.0, 8.0]
    transport.topics.clear()
    assert isinstance(prepare(preparer), TaskFilesPrepared)


@pytest.mark.parametrize(
    ("spec", "reason", "why"),
    [
        ({"image": "blob:op/" + "0" * 64}, "image_unavailable", "waiting for blob"),
        ({"image": "blob:op/short"}, "image_unavailable", "waiting for blob"),
        ({"image": "oci://UPPER"}, "image_refused", "not an image reference"),
        ({"image": "oci://127.0.0.1:1/name:tag"}, "image_unavailable", "127.0.0.1:1"),
        ({"image": "file:/etc/passwd"}, "image_refused", "ROOST_FILE_IMAGES"),
        (
            {"inputs": (TaskInput(name="a", topic="no/topic"),)},
            "input_unavailable",
            "'a': timed out",
        ),
        ({"inputs": (TaskInput(name="a", base64="?"),)}, "input_unavailable", "invalid base64"),
    ],
)
def test_unavailable_image_or_input_fails_preparation_with_a_reason(
    preparer: TaskFileFetcher, spec: dict[str, Any], reason: str, why: str
) -> None:
    """PHONE-031, PHONE-041."""
    event = prepare(preparer, **spec)
    assert isinstance(event, PreparationFailed)
    assert event.outcome.reason == reason
    assert why in event.outcome.message


def test_registry_image_is_pulled_once_and_served_by_module_digest(
    preparer: TaskFileFetcher, registry: FakeRegistry
) -> None:
    """PHONE-041."""
    manifest = registry.push("team/guest", "v1", WASM)
    for reference in ("team/guest:v1", f"team/guest@sha256:{manifest}"):
        event = prepare(preparer, image=f"oci://{registry.host}/{reference}")
        assert isinstance(event, TaskFilesPrepared), event
        assert (event.image.sha256, event.image.size) == (SHA, len(WASM))
    assert event.image.name.startswith("guest_sha256_")
    assert sum("/blobs/" in each for each in registry.asked) == 1
    registry.push("team/guest", "bad", WASM, lambda found: found.update(layers=[]))
    event = prepare(preparer, image=f"oci://{registry.host}/team/guest:bad")
    assert event.outcome.reason is FailureReason.IMAGE_REFUSED


def test_file_image_in_an_allowed_folder_is_prepared_if_present(
    preparer: TaskFileFetcher, tmp_path: Path
) -> None:
    """PHONE-041."""
    (tmp_path / "allowed" / "my guest.wasm").write_bytes(WASM)
    (tmp_path / "allowed" / "guest.wasm").write_bytes(WASM)
    event = prepare(preparer, image=f"file:{tmp_path}/allowed/guest.wasm")
    assert (event.image.name, event.image.sha256) == ("guest.wasm", SHA)
    event = prepare(preparer, image=f"file:{tmp_path}/allowed/other.wasm")
    assert event.outcome.reason is FailureReason.IMAGE_UNAVAILABLE


def test_a_component_never_reaches_a_phone(preparer: TaskFileFetcher, tmp_path: Path) -> None:
    """The manager cannot inspect a file: image (TASK-116)."""
    (tmp_path / "allowed" / "app.wasm").write_bytes(b"\0asm\x0d\0\x01\0")
    outcome = prepare(preparer, image=f"file:{tmp_path}/allowed/app.wasm").outcome
    assert (outcome.reason, outcome.message_code) == ("image_refused", "component_unsupported")


@pytest.fixture
def outputs(tmp_path: Path, transport: MemoryTransport) -> OutputPublisher:
    """Return the publisher of what phones handed in."""
    handed_in = UploadStore(tmp_path / "outputs")
    return OutputPublisher(handed_in, FilePublisher(transport, handed_in.blob_lists), lambda: NOW)


def upload_output(outputs: OutputPublisher, file: str, content: bytes, attempt: int = 1) -> None:
    """Upload a file as a phone does."""
    with outputs.upload_store.temporary_upload_path() as path:
        path.write_bytes(content)
        outputs.upload_store.put(path, "phone", "t", attempt, file)


def send(outputs: OutputPublisher, *files: str) -> Any:
    """Publish outputs and return what came of it."""
    wanted = tuple(TaskOutput(file=file, topic=f"to/{file}") for file in files)
    spec = TaskSpec(image=f"blob:op/{SHA}", outputs=wanted)
    (event,) = outputs.send(SendOutputs("t", 1, spec, UNTIL, device="phone"))
    return event


def test_small_outputs_are_published_verbatim(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """PHONE-042."""
    upload_output(outputs, "a", b"one")
    upload_output(outputs, "b", b"")
    assert send(outputs, "a", "b") == OutputsSent(NOW, "t", 1, device="phone")
    assert [(each.topic, each.payload) for each in transport.sent] == [
        ("to/a", b"one"), ("to/b", b""),
    ]  # fmt: skip


def test_masked_input_is_forwarded_verbatim_to_the_sum_server(
    preparer: TaskFileFetcher, outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """SUM-043."""
    transport.topics["tasks/sums/s1/plan"] = plan = plan_for(4).text
    wanted = TaskOutput(file="n", topic="to/all", sum=PrivateSum(id="s1", limit=2.0))
    event = prepare(preparer, outputs=(wanted,))
    assert (event.sum.id, event.sum.limit, event.sum.file) == ("s1", 2.0, "n")
    kept = preparer.cache.find(event.sum.plan.sha256)
    assert kept is not None
    assert kept.read_bytes() == plan
    assert event.sum.program.sha256 == file_sha256(PROGRAM)
    upload_output(outputs, "n", b"masked")
    spec = TaskSpec(image=f"blob:op/{SHA}", outputs=(wanted,))
    list(outputs.send(SendOutputs("t", 1, spec, UNTIL, device="phone")))
    (sent,) = transport.sent
    assert (sent.topic, sent.payload, sent.retain) == (
        "tasks/sums/s1/parts/phone",
        b"masked",
        False,
    )


def test_no_output_is_published_if_any_is_missing(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """PHONE-042."""
    upload_output(outputs, "a", b"one")
    assert send(outputs, "a", "b") == OutputsMissing(NOW, "t", 1, device="phone")
    assert transport.sent == []


def test_large_output_is_published_as_a_blob_and_withdrawn_on_discard(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """PHONE-042, BLOB-006."""
    upload_output(outputs, "a", b"x" * 1_100_000)
    assert isinstance(send(outputs, "a"), OutputsSent)
    topics = [each.topic for each in transport.sent]
    assert topics[-1] == "to/a"
    assert all(topic.startswith("blobs/phone/") for topic in topics[:-1])
    assert {each.expiry_s for each in transport.sent[:-1]} == {10.0}
    upload_output(outputs, "a", b"later", attempt=2)
    transport.sent.clear()
    outputs.discard(Discard("t", 2, device="phone"))
    assert all(each.retain and not each.payload for each in transport.sent)
    assert len(transport.sent) == len(topics) - 1
    assert outputs.upload_store.attempts("phone", "t") == [2]
    outputs.discard(Discard("t", 3, device="phone"))
    assert outputs.upload_store.attempts("phone", "t") == []


@pytest.mark.parametrize(
    ("problem", "event"),
    [
        (FetchTimeoutError("slow"), OutputsDelayed),
        (BrokerRejectedError("no"), OutputsSent),
        (PacketTooLargeError("large"), OutputsSent),
    ],
)
def test_broker_timeout_delays_outputs_and_rejection_fails_them(
    outputs: OutputPublisher, transport: MemoryTransport, problem: Exception, event: type
) -> None:
    """PHONE-032."""
    upload_output(outputs, "a", b"one")
    transport.problem = problem
    found = send(outputs, "a")
    assert isinstance(found, event)
    if isinstance(found, OutputsSent):
        assert found.refused is not None
        assert str(problem) in found.refused.message


def test_discard_removes_files_even_if_blob_withdrawal_fails(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    upload_output(outputs, "a", b"x" * 1_100_000)
    send(outputs, "a")
    transport.problem = FetchTimeoutError("away")
    outputs.discard(Discard("t", 2, device="phone"))
    assert outputs.upload_store.attempts("phone", "t") == []


def test_blob_shared_by_two_attempts_stays_until_both_are_discarded(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """BLOB-006."""
    for attempt in (1, 2):
        upload_output(outputs, "a", b"x" * 1_100_000, attempt)
        spec = TaskSpec(image=f"blob:op/{SHA}", outputs=(TaskOutput(file="a", topic="to/a"),))
        list(outputs.send(SendOutputs("t", attempt, spec, UNTIL, device="phone")))
    transport.sent.clear()
    outputs.discard(Discard("t", 2, device="phone"))
    assert transport.sent == []
    outputs.discard(Discard("t", 3, device="phone"))
    assert transport.sent != []


def test_truncated_blob_list_does_not_break_discard(outputs: OutputPublisher) -> None:
    """Regression: a partial line left by a power loss made every discard raise."""
    upload_output(outputs, "a", b"x" * 1_100_000)
    send(outputs, "a")
    listed = outputs.upload_store.blob_list("phone", "t", 1)
    listed.write_bytes(listed.read_bytes() + b'{"owner": "pho')
    assert len(read_blob_list(listed)) == 1
    outputs.discard(Discard("t", 2, device="phone"))
    assert outputs.upload_store.attempts("phone", "t") == []


def test_image_larger_than_the_cache_is_not_fetched(
    preparer: TaskFileFetcher, transport: MemoryTransport
) -> None:
    """BLOB-009."""
    sha256 = transport.offer("op", b"x" * (preparer.cache.max_bytes + 1))
    event = prepare(preparer, image=f"blob:op/{sha256}")
    assert isinstance(event, PreparationFailed)
    assert "10001 bytes, the limit is 10000" in event.outcome.message
