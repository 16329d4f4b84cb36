"""Who may read the device's private data, and what may come of it: attacks that come to mind."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from roost.agent.effects import SendOutputs
from roost.agent.events import GuestStarted, OutputsSent
from roost.agent.task import DataAccess
from roost.chassis.errors import BrokerRejectedError, PacketTooLargeError, PublishDenial
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.proplet.adapters import run_outcome
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.adapters.data.rules_file import MAX_BYTES, MountRulesFile, RulesLoadError
from roost.proplet.adapters.output_publisher import OutputPublisher
from roost.proplet.adapters.task_folders import TaskFolders
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.guest import ModuleCache
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskOutput, TaskSpec
from roost.wire.blob import INLINE_LIMIT

from tests.proplet import guests
from tests.proplet.sums import make_masker
from tests.support.memory_broker import MemoryTransport

from .test_executor import NOW, ExecutorHarness

REFUSED = FailureReason.DATA_REFUSED
READS = guests.copies(5, "x")
OUT = [{"file": "update", "topic": "out/1/p1"}]


def allow(folder: Path, *entries: tuple[str, list[str], list[str]], more: str = "") -> None:
    """Write the owner's file: mount, images and topics of each entry."""
    folder.mkdir(exist_ok=True)
    text = "".join(
        f"[[allow]]\nmount = '{mount}'\nimages = {images}\ntopics = {topics}\n{more}\n"
        for mount, images, topics in entries
    )
    (folder / RULES_FILE_NAME).write_text(text)


def digest(order: Any) -> str:
    """Return the digest of an order's program, as an owner writes it."""
    return f"sha256:{order.spec.image.rpartition('/')[2]}"


@pytest.fixture
def bench(tmp_path: Path, modules: ModuleCache) -> ExecutorHarness:
    """Return an executor over fakes, on a device with two mounts."""
    made = ExecutorHarness(tmp_path, modules)
    (made.data / "cellar").mkdir()
    (made.data / "cellar/x").write_text("hidden")
    return made


def test_only_the_allowed_image_can_read_a_guarded_mount(bench: ExecutorHarness) -> None:
    """GUEST-042, GUEST-043."""
    order = bench.run_effect(READS, mounts=["attic"], outputs=OUT)
    foreign = bench.run_effect(
        guests.copies(5, "x") + b"\0\x02\x01x", mounts=["attic"], outputs=OUT
    )
    allow(bench.data, ("attic", [digest(order)], ["out/+/p1"]))
    assert bench.outcome(order).reason is None
    assert bench.stdout == "private"
    bench.posted.clear()
    refused = bench.outcome(foreign)
    assert refused.reason is REFUSED
    assert refused.message.startswith("data_refused (209): dataset 'attic' may not be read by")
    assert digest(foreign) in refused.message
    assert bench.posted == [], "it never began"


def test_disallowed_output_topic_is_refused_before_any_download(bench: ExecutorHarness) -> None:
    """GUEST-042."""
    order = bench.run_effect(
        READS, mounts=["attic"], outputs=[*OUT, {"file": "more", "topic": "out/1/p2"}]
    )
    allow(bench.data, ("attic", [digest(order)], ["out/+/p1"]))
    refused = bench.outcome(order)
    assert refused.reason is REFUSED
    assert "may not publish to out/1/p2 from" in refused.message
    assert bench.transport.fetched == []


def test_access_depends_on_image_digest_not_name(bench: ExecutorHarness, tmp_path: Path) -> None:
    """GUEST-042."""
    order = bench.run_effect(READS, mounts=["attic"])
    allow(bench.data, ("attic", [digest(order)], []))
    sha256 = bench.transport.offer("mallory", READS)
    other = order.spec.model_copy(update={"image": f"blob:mallory/{sha256}"})
    assert bench.outcome(executor_order(order, other)).reason is None
    named = tmp_path / "app.wasm"
    object.__setattr__(bench.images, "file_folders", (tmp_path,))
    by_name = executor_order(order, order.spec.model_copy(update={"image": f"file:{named}"}))
    named.write_bytes(READS)
    assert bench.outcome(by_name).reason is None
    named.write_bytes(guests.prints("I was swapped"))
    assert bench.outcome(by_name).reason is REFUSED


def executor_order(order: Any, spec: TaskSpec) -> Any:
    """Return the same order with another spec."""
    return type(order)(order.task_id, order.attempt, spec, order.until)


def test_guarded_optional_mount_is_refused_only_if_present(bench: ExecutorHarness) -> None:
    """Skipping the mount silently would look like a device without data (GUEST-043)."""
    allow(bench.data, ("attic", [], []), ("loft", [], []))
    assert bench.outcome(bench.run_effect(READS, mounts=["attic?"])).reason is REFUSED
    assert bench.outcome(bench.run_effect(guests.NOTHING, mounts=["loft?"])).reason is None


def test_task_with_two_mounts_needs_permission_for_both(bench: ExecutorHarness) -> None:
    """GUEST-044."""
    order = bench.run_effect(READS, mounts=["attic", "cellar"], outputs=OUT)
    image = [digest(order)]
    allow(bench.data, ("attic", image, ["#"]), ("cellar", image, ["out/+/p1"]))
    assert bench.outcome(order).reason is None
    allow(bench.data, ("attic", image, ["#"]), ("cellar", image, ["in/#"]))
    assert bench.outcome(order).reason is REFUSED
    allow(bench.data, ("attic", image, ["#"]), ("cellar", [], ["#"]))
    assert bench.outcome(order).reason is REFUSED


@pytest.mark.parametrize("target", ["attic", ".", "attic/inner"])
def test_symlink_alias_does_not_bypass_mount_rules(bench: ExecutorHarness, target: str) -> None:
    """GUEST-045."""
    (bench.data / "attic/inner").mkdir()
    (bench.data / "alias").symlink_to(bench.data / target)
    allow(bench.data, ("attic", [], []))
    refused = bench.outcome(bench.run_effect(guests.NOTHING, mounts=["alias"]))
    assert refused.reason is REFUSED
    assert "dataset 'attic'" in refused.message
    assert bench.outcome(bench.run_effect(READS, mounts=["cellar"])).reason is None


@pytest.mark.parametrize("target", ["../cellar/x", "/etc/hostname", "{data}/cellar/x"])
def test_guest_cannot_follow_a_symlink_out_of_its_mount(
    bench: ExecutorHarness, target: str
) -> None:
    """GUEST-045."""
    (bench.data / "attic/x").unlink()
    (bench.data / "attic/x").symlink_to(target.format(data=bench.data))
    outcome = bench.outcome(bench.run_effect(READS, mounts=["attic"]))
    assert outcome.exit_code == 41, "it cannot be opened"


def test_env_and_args_do_not_grant_access_to_another_mount(bench: ExecutorHarness) -> None:
    """GUEST-010."""
    allow(bench.data, ("cellar", [], []))
    order = bench.run_effect(
        guests.copies(6, "x"), mounts=["attic"], env={"DATASET": "cellar"}, args=["/data/cellar"]
    )
    assert bench.outcome(order).exit_code == 41, "there is no second mount"


@pytest.mark.parametrize(
    ("guest", "reason"),
    [
        (guests.prints('{"found": 4711}\n', then=guests.exits(0)), None),
        (guests.prints("4711", fd=2, then=guests.exits(47)), FailureReason.EXIT_CODE),
        (guests.prints("4711", fd=2, then="unreachable"), FailureReason.TRAP),
        (guests.prints("4711", then=guests.SLEEP), FailureReason.TIME_LIMIT),
        (guests.writes("4711", "x" * 4711), FailureReason.OUTPUT_MISSING),
    ],
)
def test_guarded_task_details_are_redacted_unless_reports_are_allowed(
    bench: ExecutorHarness, guest: bytes, reason: FailureReason | None
) -> None:
    """GUEST-048."""
    wall_s = 0.3 if reason is FailureReason.TIME_LIMIT else 60
    order = bench.run_effect(guest, mounts=["attic"], outputs=OUT, limits={"wall_s": wall_s})
    entry = ("attic", [digest(order)], ["#"])
    allow(bench.data, entry)
    outcome = bench.outcome(order)
    assert outcome.reason is reason
    assert bench.posted == [GuestStarted(NOW, "t:1", 2)]
    said = repr(AttemptOutcome(None, outcome.message, outcome.exit_code, outcome.stderr_tail))
    assert "47" not in said
    assert outcome.usage is not None
    assert outcome.usage.out_bytes is None
    assert outcome.usage.memory_mb is None
    allow(bench.data, entry, more="reports = true")
    full = bench.outcome(order)
    assert full.usage is not None
    assert full.usage.out_bytes is not None
    assert "47" in f"{full.message}{full.stderr_tail}{bench.posted}" or reason in (
        FailureReason.TIME_LIMIT, FailureReason.OUTPUT_MISSING,
    )  # fmt: skip


def test_internal_error_after_guest_start_is_redacted(
    bench: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error could contain a name that the guest chose (GUEST-048)."""

    def fail(*_: object) -> None:
        raise ValueError("cannot keep 4711")

    monkeypatch.setattr(run_outcome.UnsyncedOutputs, "add", fail)
    order = bench.run_effect(READS, mounts=["attic"])
    allow(bench.data, ("attic", [digest(order)], []))
    outcome = bench.outcome(order)
    assert outcome.reason is FailureReason.INTERNAL
    assert "4711" not in outcome.message


def test_access_revoked_during_image_download_refuses_the_task(
    bench: ExecutorHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """GUEST-047."""
    order = bench.run_effect(READS, mounts=["attic"])
    allow(bench.data, ("attic", [digest(order)], []))
    fetch = bench.transport.fetch_blob

    def slow(*args: Any, **more: Any) -> None:
        allow(bench.data, ("attic", [], []))
        fetch(*args, **more)

    monkeypatch.setattr(bench.transport, "fetch_blob", slow)
    assert bench.outcome(order).reason is REFUSED
    assert bench.posted == []


def test_invalid_rules_file_blocks_all_mounts(bench: ExecutorHarness) -> None:
    """Tasks without mounts still run, and deleting the file lifts no restriction (GUEST-049)."""
    allow(bench.data, ("attic", [], []))
    assert bench.outcome(bench.run_effect(READS, mounts=["attic"])).reason is REFUSED
    (bench.data / RULES_FILE_NAME).write_text("[[allow]]\nmount = 'cel")
    refused = bench.outcome(bench.run_effect(READS, mounts=["cellar"]))
    assert refused.reason is REFUSED
    assert f"{RULES_FILE_NAME}:2: not TOML" in refused.message
    assert bench.outcome(bench.run_effect(guests.NOTHING)).reason is None
    (bench.data / RULES_FILE_NAME).unlink()
    assert bench.outcome(bench.run_effect(READS, mounts=["attic"])).reason is REFUSED
    assert bench.outcome(bench.run_effect(READS, mounts=["cellar"])).reason is None
    allow(bench.data, ("attic", ["*"], ["#"]))
    assert bench.outcome(bench.run_effect(READS, mounts=["attic"])).reason is None


@pytest.fixture
def send(tmp_path: Path) -> Callable[..., Any]:
    """Return what sends an attempt's outputs, by default one that read the attic."""
    (tmp_path / "data/attic").mkdir(parents=True)
    transport = MemoryTransport()
    mounts = Mounts(
        tmp_path / "data",
        MountRulesFile(tmp_path / "data" / RULES_FILE_NAME, is_trusted=lambda: True),
    )
    folders = TaskFolders(tmp_path / "tasks")
    sums = make_masker(tmp_path, transport)
    outputs = OutputPublisher(
        "p1", folders, mounts, FilePublisher(transport, folders.blob_lists), lambda: NOW, sums
    )

    def go(body: bytes = b"x", access: DataAccess | None = ATTIC, **more: Any) -> Any:
        folder = outputs.folders.attempt("t:1", 1)
        folder.out.mkdir(parents=True, exist_ok=True)
        folder.stdout.write_bytes(b"")
        (folder.out / "update").write_bytes(body)
        transport.sent.clear()
        transport.problem = more.get("problem")
        [event] = outputs.send(SendOutputs("t:1", 1, SPEC, NOW + 60, access))
        return event, transport.sent

    return go


A = "a" * 64
ATTIC = DataAccess(("attic",), A)
SPEC = TaskSpec(
    image=f"blob:ops/{A}",
    mounts=("attic?",),
    outputs=(TaskOutput(file="update", topic="out/1/p1"),),
)


@pytest.mark.parametrize(
    ("images", "topics", "sent"),
    [
        ([f"sha256:{A}"], ["out/#"], True),
        ([f"sha256:{A}"], ["in/#"], False),
        (["sha256:" + "b" * 64], ["out/#"], False),
    ],
)
def test_rules_are_rechecked_each_time_outputs_are_sent(
    send: Callable[..., Any], tmp_path: Path, images: list[str], topics: list[str], sent: bool
) -> None:
    """GUEST-047."""
    event, _ = send()
    assert event == OutputsSent(NOW, "t:1", 1)
    allow(tmp_path / "data", ("attic", images, topics))
    event, messages = send()
    assert bool(messages) is sent
    assert (event.refused is None) is sent
    if not sent:
        assert event.refused.reason is REFUSED
        assert event.refused.message.startswith("data_refused (209)")


def test_blob_output_requires_permission_for_blob_topics(
    send: Callable[..., Any], tmp_path: Path
) -> None:
    """Every device can read a blob; the refusal must not reveal its digest (GUEST-046)."""
    body = b"x" * (INLINE_LIMIT + 1)
    for topics in (["out/#"], ["out/#", "blobs/p1/+/manifest"], ["out/#", "blobs/p2/#"]):
        allow(tmp_path / "data", ("attic", ["*"], topics))
        event, messages = send(body)
        assert messages == [], "not even a part of it"
        assert event.refused.reason is REFUSED
        assert "may not publish to blobs/p1/# from" in event.refused.message
    allow(tmp_path / "data", ("attic", ["*"], ["out/#", "blobs/p1/#"]))
    event, messages = send(body)
    assert event.refused is None
    assert {each.topic.partition("/")[0] for each in messages} == {"blobs", "out"}


def test_attempt_without_access_record_is_treated_as_an_unknown_image(
    send: Callable[..., Any], tmp_path: Path
) -> None:
    """Attempts stored by older releases have no access record (GUEST-047)."""
    assert send(access=None)[0].refused is None
    allow(tmp_path / "data", ("attic", [f"sha256:{A}"], ["#"]))
    assert send(access=None)[0].refused.reason is REFUSED
    assert send(access=DataAccess((), A))[0].refused is None, "it read nothing"


@pytest.mark.parametrize(
    "problem",
    [
        PacketTooLargeError("out/1/p1: 4711 bytes"),
        BrokerRejectedError(PublishDenial("4711: Not authorized")),
        BrokerRejectedError("4711: Quota exceeded"),
    ],
)
def test_publish_error_of_a_guarded_task_omits_the_output_size(
    send: Callable[..., Any], tmp_path: Path, problem: Exception
) -> None:
    """The guest could encode private data in the size (GUEST-048)."""
    assert "4711" in send(problem=problem)[0].refused.message
    allow(tmp_path / "data", ("attic", [f"sha256:{A}"], ["#"]))
    refused = send(problem=problem)[0].refused
    reasons = {"bytes": "output_too_large", "authorized": "output_refused", "exceeded": "internal"}
    assert refused.reason == reasons[str(problem).split()[-1]]
    assert "4711" not in refused.message


def test_invalid_or_missing_required_rules_file_fails_at_startup(tmp_path: Path) -> None:
    """GUEST-041."""
    path = tmp_path / RULES_FILE_NAME
    assert MountRulesFile(path).current().with_own_terms == frozenset()
    with pytest.raises(RulesLoadError, match="ROOST_MOUNT_RULES"):
        MountRulesFile(path, required=True)
    path.write_text("[[allow]]\nmount = 'a'\nimages = []\ntopics = ['#/a']\n")
    with pytest.raises(RulesLoadError, match=rf"{RULES_FILE_NAME}:4: '#/a' is not an MQTT filter"):
        MountRulesFile(path)
    path.write_bytes(b"#" * (MAX_BYTES + 1))
    with pytest.raises(RulesLoadError, match="larger than 1000000 bytes"):
        MountRulesFile(path)
    path.unlink()
    path.mkdir()
    with pytest.raises(RulesLoadError, match="Is a directory"):
        MountRulesFile(path)
    strange = tmp_path / os.fsdecode(b"\xff")
    strange.mkdir()
    with pytest.raises(RulesLoadError, match=r"\?: Is a directory") as told:
        MountRulesFile(strange)
    assert str(told.value).isascii()
    assert MountRulesFile(None).current().with_own_terms == frozenset()
