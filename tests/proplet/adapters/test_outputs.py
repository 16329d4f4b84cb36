"""Outputs go where the task wants them, and large ones leave nothing behind."""

import hashlib
import threading
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import OutputsDelayed, OutputsSent
from roost.chassis.effects import Publish
from roost.chassis.errors import (
    BrokerRejectedError,
    FetchTimeoutError,
    PacketTooLargeError,
    PublishDenial,
)
from roost.chassis.transfer.file_publisher import FilePublisher, read_blob_list
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.adapters.data.rules_file import MountRulesFile
from roost.proplet.adapters.output_publisher import OutputPublisher
from roost.proplet.adapters.task_folders import AttemptFolder, TaskFolders
from roost.proplet.core.effects import Sweep
from roost.proplet.file_names import RULES_FILE_NAME
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskOutput, TaskSpec
from roost.wire.blob import CHUNK_BYTES, INLINE_LIMIT, MANIFEST_CONTENT_TYPE, Manifest

from tests.proplet.sums import make_masker
from tests.support.memory_broker import MemoryTransport
from tests.support.waiting import DEADLINE_S

NOW = 1000.0
SPEC = TaskSpec(
    image="blob:a/" + "0" * 64,
    outputs=(TaskOutput(file="update", topic="to"), TaskOutput(file="log", topic="log/to")),
)
EFFECT = SendOutputs("t:1", 1, SPEC, NOW + 60)


@pytest.fixture
def transport() -> MemoryTransport:
    """Return an empty transport."""
    return MemoryTransport()


@pytest.fixture
def outputs(tmp_path: Path, transport: MemoryTransport) -> OutputPublisher:
    """Return outputs over fakes."""
    mounts = Mounts(
        tmp_path / "data",
        MountRulesFile(tmp_path / "data" / RULES_FILE_NAME, is_trusted=lambda: True),
    )
    folders = TaskFolders(tmp_path / "tasks")
    sums = make_masker(tmp_path, transport)
    return OutputPublisher(
        "p1", folders, mounts, FilePublisher(transport, folders.blob_lists), lambda: NOW, sums
    )


def attempt(outputs: OutputPublisher, number: int = 1, task_id: str = "t:1") -> AttemptFolder:
    """Return the folder of an attempt that printed something."""
    folder = outputs.folders.attempt(task_id, number)
    folder.out.mkdir(parents=True)
    folder.stdout.write_bytes(b"printed")
    return folder


def test_small_outputs_are_published_inline(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """A missing output file falls back to stdout; an empty file does not (GUEST-021, GUEST-022)."""
    folder = attempt(outputs)
    (folder.out / "update").write_bytes(b"")
    assert list(outputs.send(EFFECT)) == [OutputsSent(NOW, "t:1", 1)]
    assert [(each.topic, each.payload) for each in transport.sent] == [
        ("to", b""),
        ("log/to", b"printed"),
    ]
    assert not any(each.retain or each.durable for each in transport.sent)


def test_output_becomes_a_blob_one_byte_above_the_inline_limit(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """GUEST-022, BLOB-001."""
    folder = attempt(outputs)
    (folder.out / "update").write_bytes(b"x" * INLINE_LIMIT)
    (folder.out / "log").write_bytes(b"x" * (INLINE_LIMIT + 1))
    list(outputs.send(EFFECT))
    by_topic = {each.topic: each for each in transport.sent}
    assert len(by_topic["to"].payload) == INLINE_LIMIT
    assert by_topic["log/to"].content_type == MANIFEST_CONTENT_TYPE


def test_large_outputs_are_published_as_retained_blobs(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """GUEST-022, BLOB-004, BLOB-007."""
    body = bytes(range(256)) * 5000
    (attempt(outputs).out / "update").write_bytes(body)
    assert list(outputs.send(EFFECT)) == [OutputsSent(NOW, "t:1", 1)]
    *blob, message, _log = transport.sent
    manifest = Manifest.decode(message.payload)
    assert (message.topic, message.retain) == ("to", False)
    assert message.content_type == MANIFEST_CONTENT_TYPE
    assert manifest.owner == "p1"
    assert manifest.sha256 == hashlib.sha256(body).hexdigest()
    prefix = f"blobs/p1/{manifest.sha256}"
    chunks = -(-len(body) // CHUNK_BYTES)
    names = [*map(str, range(chunks)), "manifest"]
    assert [each.topic for each in blob] == [f"{prefix}/{name}" for name in names]
    assert b"".join(each.payload for each in blob[:-1]) == body
    assert all(each.retain and each.expiry_s == 60.0 for each in blob)


def test_output_with_keep_s_is_retained_with_an_expiry(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """A blob's manifest expires with the blob (TASK-134)."""
    folder = attempt(outputs)
    (folder.out / "update").write_bytes(b"x" * (INLINE_LIMIT + 1))
    kept = tuple(each.model_copy(update={"keep_s": 90.0}) for each in SPEC.outputs)
    list(outputs.send(replace(EFFECT, spec=SPEC.model_copy(update={"outputs": kept}))))
    by_topic = {each.topic: (each.retain, each.expiry_s) for each in transport.sent}
    assert (by_topic["to"], by_topic["log/to"]) == ((True, 60.0), (True, 90.0))


def test_discard_clears_each_blob_topic_once(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """BLOB-006."""
    (attempt(outputs).out / "update").write_bytes(b"x" * (INLINE_LIMIT + 1))
    list(outputs.send(EFFECT))
    list(outputs.send(EFFECT))
    offered = {each.topic for each in transport.sent if each.topic.startswith("blobs/")}
    transport.sent.clear()
    outputs.discard(Discard("t:1", 2))
    assert sorted(each.topic for each in transport.sent) == sorted(offered)
    assert all(each.retain and not each.payload for each in transport.sent)
    assert list(outputs.folders.all_attempts()) == []
    outputs.discard(Discard("t:1", 2))


def test_discard_keeps_a_blob_shared_with_another_task(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    for task_id in ("t:1", "t:2"):
        (attempt(outputs, task_id=task_id).out / "update").write_bytes(b"x" * 1_500_000)
        list(outputs.send(SendOutputs(task_id, 1, SPEC, NOW + 60)))
    transport.sent.clear()
    outputs.discard(Discard("t:1", 2))
    assert transport.sent == []
    outputs.discard(Discard("t:2", 2))
    assert transport.sent != []


def test_only_older_attempts_are_discarded(outputs: OutputPublisher) -> None:
    for number in (1, 2, 3):
        attempt(outputs, number)
    outputs.discard(Discard("t:1", 3))
    assert [number for number, _ in outputs.folders.attempts("t:1")] == [3]


def test_discard_removes_files_when_the_broker_is_unreachable(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """The blobs are left to expire."""
    (attempt(outputs).out / "update").write_bytes(b"x" * 1_500_000)
    list(outputs.send(EFFECT))
    transport.problem = FetchTimeoutError("no broker within 5 s")
    outputs.discard(Discard("t:1", 2))
    assert list(outputs.folders.all_attempts()) == []


def test_sweep_removes_only_orphaned_attempts_and_their_blobs(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """TASK-080."""
    for number, task_id in ((1, "held"), (1, "lost"), (2, "lost"), (3, "new")):
        folder = attempt(outputs, number, task_id)
        (folder.out / "update").write_bytes(task_id.encode() * 400_000)
        list(outputs.send(SendOutputs(task_id, number, SPEC, NOW + 60)))
    lost = outputs.folders.attempt("lost", 1)
    wanted = {each.sha256 for each in read_blob_list(lost.blob_list)}
    transport.sent.clear()
    found = [each for each in outputs.folders.all_attempts() if each.root.parent.name != "new"]
    for _ in range(2):
        outputs.sweep(Sweep((("held", 1),)), found)
    left = [
        (folder.root.parent.name, folder.root.name) for folder in outputs.folders.all_attempts()
    ]
    assert left == [("held", "1"), ("new", "3")]
    assert {each.topic.split("/")[2] for each in transport.sent} == wanted


def test_truncated_blob_list_does_not_break_send_or_discard(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    """A power loss can leave a partial line; that blob is left to expire (TASK-080)."""
    folder = attempt(outputs)
    (folder.out / "update").write_bytes(b"x" * 1_500_000)
    list(outputs.send(EFFECT))
    whole = folder.blob_list.read_bytes()
    folder.blob_list.write_bytes(whole + whole[: len(whole) // 2])
    assert list(outputs.send(EFFECT)) == [OutputsSent(NOW, "t:1", 1)]
    outputs.discard(Discard("t:1", 2))
    assert list(outputs.folders.all_attempts()) == []


def test_publishing_a_blob_waits_for_its_concurrent_withdrawal(
    outputs: OutputPublisher, transport: MemoryTransport, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BLOB-006."""
    (attempt(outputs, task_id="t:1").out / "update").write_bytes(b"x" * 1_500_000)
    (attempt(outputs, task_id="t:2").out / "update").write_bytes(b"x" * 1_500_000)
    list(outputs.send(EFFECT))
    transport.sent.clear()
    began, order = threading.Event(), list[str]()
    send = transport.send
    other = threading.Thread(
        target=lambda: list(outputs.send(SendOutputs("t:2", 1, SPEC, NOW + 60)))
    )

    def slow(messages: Iterable[Publish], timeout_s: float) -> None:
        if not began.is_set():  # the withdrawal
            began.set()
            other.start()
            other.join(0.1)
            order.append("withdrawn")
        else:
            order.append("offered")
        send(messages, timeout_s)

    monkeypatch.setattr(transport, "send", slow)
    outputs.discard(Discard("t:1", 2))
    other.join(DEADLINE_S)
    assert order[:2] == ["withdrawn", "offered"]
    last = {each.topic: each.payload for each in transport.sent if each.retain}
    assert all(last.values()), "nothing of it is cleared in the end"


def test_discard_continues_past_a_folder_that_cannot_be_removed(
    outputs: OutputPublisher, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next startup sweeps the leftover folder (TASK-080)."""
    for number in (1, 2):
        attempt(outputs, number)
    removed = TaskFolders.remove

    def fail(folders: TaskFolders, gone: AttemptFolder) -> None:
        if gone.root.name == "1":
            raise OSError(5, "Input/output error")
        removed(folders, gone)

    monkeypatch.setattr(TaskFolders, "remove", fail)
    outputs.discard(Discard("t:1", 3))
    assert [number for number, _ in outputs.folders.attempts("t:1")] == [1]


def test_missing_output_files_fail_the_attempt(outputs: OutputPublisher) -> None:
    """Regression: the effect raised, and the slot stayed taken until the deadline (TASK-040)."""
    folder = attempt(outputs)
    folder.stdout.unlink()
    [sent] = outputs.send(EFFECT)
    assert isinstance(sent, OutputsSent)
    assert sent.refused is not None
    assert sent.refused.reason is FailureReason.INTERNAL
    assert "stdout no longer exists" in sent.refused.message


def test_os_error_delays_outputs(outputs: OutputPublisher, transport: MemoryTransport) -> None:
    """The error may be transient (TASK-035)."""
    attempt(outputs)
    transport.problem = OSError(24, "Too many open files")
    assert list(outputs.send(EFFECT)) == [OutputsDelayed(NOW, "t:1", 1)]


def test_broker_timeout_delays_outputs(
    outputs: OutputPublisher, transport: MemoryTransport
) -> None:
    attempt(outputs)
    transport.problem = FetchTimeoutError("no broker within 30 s")
    assert list(outputs.send(EFFECT)) == [OutputsDelayed(NOW, "t:1", 1)]


@pytest.mark.parametrize(
    ("problem", "reason", "said"),
    [
        (PacketTooLargeError("to: 9 bytes, the broker allows 5"), "output_too_large", "allows 5"),
        (BrokerRejectedError("doors/Not authorized: Quota exceeded"), "internal", "Quota"),
        (BrokerRejectedError(PublishDenial("in other words")), "output_refused", "under outputs/"),
    ],
)
def test_broker_rejection_fails_outputs_with_the_reason(
    outputs: OutputPublisher, transport: MemoryTransport, problem: Exception, reason: str, said: str
) -> None:
    """TASK-040."""
    attempt(outputs)
    transport.problem = problem
    [sent] = outputs.send(EFFECT)
    assert isinstance(sent, OutputsSent)
    assert sent.refused is not None
    assert sent.refused.reason is FailureReason(reason)
    assert said in sent.refused.message


def test_output_symlink_is_not_followed(
    outputs: OutputPublisher, transport: MemoryTransport, tmp_path: Path
) -> None:
    """A guest must not publish files that it cannot read (GUEST-021)."""
    (tmp_path / "secret").write_text("secret")
    folder = attempt(outputs)
    (folder.out / "update").symlink_to(tmp_path / "secret")
    list(outputs.send(EFFECT))
    assert transport.sent[0].payload == b"printed"
