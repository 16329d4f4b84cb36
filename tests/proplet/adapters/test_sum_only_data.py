"""What an owner lets out only inside a sum leaves the device by no other way."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import structlog
from roost.agent.effects import SendOutputs
from roost.agent.events import GuestEnded
from roost.agent.task import DataAccess
from roost.chassis import logs
from roost.chassis.effects import Publish
from roost.chassis.errors import PacketTooLargeError
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.adapters.executor import Executor
from roost.proplet.adapters.logs.egress_log import EgressRecord
from roost.proplet.adapters.logs.log_requests import read_page
from roost.proplet.adapters.output_publisher import OutputPublisher
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.guest import ModuleCache, Stopper
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.protocol.task.logs import ReadLog
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.secure_sum.sums import SummingDevice
from roost.protocol.task.services.health import HealthCheck
from roost.protocol.task.topics import FOLLOW
from roost.sums.plan import make_plan
from roost.wire.blob import INLINE_LIMIT

from tests.proplet import guests, programs
from tests.proplet.sums import make_masker

from .test_executor import NOW, ExecutorHarness

SECRET = "4711081"
SHORT = SECRET[:4]
"""Where a program chooses a number that cannot be so large."""
REFUSED = FailureReason.DATA_REFUSED
SUM = {"at_least": 3, "id": "s"}
NUMBERS: dict[str, Any] = {"file": "numbers", "topic": "clinic/total", "sum": SUM}


class Device(ExecutorHarness):
    """A device whose owner lets what ``program:x`` finds in the attic leave in sums of three."""

    def __init__(self, folder: Path, modules: ModuleCache) -> None:
        super().__init__(folder, modules)
        self.folder = folder
        (self.data / "attic/x").write_text(SECRET)
        self.rule("sum_of = 3")
        names = ("p1", "p2", "p3")
        self.sums = {name: make_masker(folder, self.transport, name) for name in names}
        self.plan()
        mounts: Mounts = self.executor.mounts
        offers = FilePublisher(self.transport, self.folders.blob_lists)
        self.noted: list[EgressRecord] = []
        self.outputs = OutputPublisher(
            "p1", self.folders, mounts, offers, lambda: NOW, self.sums["p1"], self.noted.append
        )

    def rule(self, more: str, images: tuple[str, ...] = ("program:x",)) -> None:
        """Write the owner's file."""
        text = f"[[allow]]\nmount = 'attic'\nimages = {list(images)}\ntopics = ['#']\n{more}\n"
        (self.data / RULES_FILE_NAME).write_text(text)

    def plan(self, limit: float | None = None) -> None:
        """Publish the sum's plan."""
        told = [
            SummingDevice(id=name, **each.keys.public.model_dump(exclude={"v"}))
            for name, each in self.sums.items()
        ]
        self.transport.topics["tasks/sums/s/plan"] = make_plan("s", told, 3, limit).encode()

    def run(
        self, script: str, *, allowed: dict[str, Any] | None = None, **spec: Any
    ) -> AttemptOutcome:
        """Let the allowed program do something, and send what it made."""
        command = [*programs.PYTHON, f"found = open(DATA + '/attic/x').read()\n{script}"]
        command[-1] = f"import os, sys\nDATA = os.environ['ROOST_DATA']\n{command[-1]}"
        programs.allow(self.folder, x=programs.entry(self.folder, command, **(allowed or {})))
        return self.launch("program:x", **spec)

    def launch(self, image: str, **spec: Any) -> AttemptOutcome:
        """Run a task, with one sum as its output unless more is said, and send what it made."""
        wanted = {"mounts": ["attic"], "outputs": [NUMBERS], **spec}
        effect = self.run_effect(b"", **wanted)
        effect = type(effect)(
            "t:1", 2, effect.spec.model_copy(update={"image": image}), effect.until
        )
        [ended] = self.executor.execute(effect)
        assert isinstance(ended, GuestEnded)
        if ended.outcome.reason is not None or not effect.spec.outputs:
            return ended.outcome
        wish = SendOutputs("t:1", 2, effect.spec, effect.until, ended.access)
        [sent] = self.outputs.send(wish)
        return sent.refused or ended.outcome


@pytest.fixture
def device(tmp_path: Path, modules: ModuleCache) -> Device:
    """Return such a device."""
    return Device(tmp_path, modules)


WAYS = {
    "standard output": "print(found)",
    "standard output without end of line": "sys.stdout.write(found)",
    "standard error": "sys.stderr.write(found); print(1)",
    "progress": "print('{\"step\": ' + found + '}')",
    "a warning": "print('{\"warnings\": [\"' + found + '\"]}')",
    "an error's text": "raise ValueError(found)",
    "an exit code": "sys.exit(int(found) % 256)",
    "a signal": "os.kill(os.getpid(), 9 if found else 15)",
    "a file's name": "open(os.environ['ROOST_OUT'] + '/' + found, 'w').write('1')",
    "another file": "open(os.environ['ROOST_OUT'] + '/more', 'w').write(found); print(1)",
    "no number": "open(os.environ['ROOST_OUT'] + '/numbers', 'w').write('x' + found)",
    "the place of what is no number": "print('1 ' * (int(found[:4]) - 1) + 'x')",
    "a size": "open(os.environ['ROOST_OUT'] + '/big', 'w').write('x' * int(found)); print(1)",
    "the number itself": "open(os.environ['ROOST_OUT'] + '/numbers', 'w').write(found)",
    "a link in the place of its outputs": (
        "os.rmdir(os.environ['ROOST_OUT']); os.symlink(found, os.environ['ROOST_OUT'])"
    ),
}
"""What a program does with the secret that it has found."""


def observable_output(
    device: Device, script: str, **spec: Any
) -> tuple[AttemptOutcome, dict[str, str]]:
    """Run a program with log streaming, and return all that others can see, by channel."""
    session = device.broker.session()
    session.start()
    device.executor.followers.start()
    follow = FOLLOW.format(proplet_id="p", task_id="t:1")
    device.on_post = lambda _event: session.publish(Publish(follow, b"{}"))
    with structlog.testing.capture_logs() as lines, pytest.MonkeyPatch.context() as patched:
        patched.setattr(logs, "_shown", logs.LEVELS["info"])  # whatever an earlier test set
        outcome = device.run(script, **spec)
    report = json.loads(outcome.report(1, "b").encode())
    report.get("usage", {}).pop("wall_s", None)
    kept = read_page(device.executor.output_log, ReadLog(request_id="r"), NOW)
    return outcome, {
        "events": repr(device.posted),
        "its report": json.dumps(report),
        "the kept log": kept.encode().decode(),
        "the proplet's log, of which a failed update reports the end": repr(lines),
        "outputs": repr([(each.topic, each.payload) for each in device.transport.sent]),
        "followers": repr([(each.topic, each.payload) for each in device.broker.published]),
    }


@pytest.mark.parametrize("way", WAYS)
def test_only_the_masked_input_leaves_the_device(device: Device, way: str) -> None:
    """SUM-031."""
    outcome, seen = observable_output(device, WAYS[way])
    assert not [place for place, text in seen.items() if SECRET in text]
    seen.pop("outputs")  # by chance four digits are among random ones
    assert not [place for place, text in seen.items() if SHORT in text]
    assert (outcome.exit_code, outcome.stdout_tail, outcome.stderr_tail) == (
        0 if outcome.reason is None else None, "", "",
    )  # fmt: skip
    assert {each.topic for each in device.transport.sent} <= {"tasks/sums/s/parts/p1"}


def test_failure_reason_is_reported_without_program_output(device: Device) -> None:
    """SUM-031."""
    silent = device.run("pass")
    assert silent.reason is FailureReason.OUTPUT_MISSING
    assert silent.message == "the program exited successfully but printed no number"
    failed = device.run("sys.exit(found)")
    assert failed.reason is FailureReason.EXIT_CODE
    assert "only in a secure sum; the device's owner can see" in failed.message


def test_secret_is_detected_in_every_channel_without_the_rule(device: Device) -> None:
    """This is the control for the leak tests."""
    (device.data / RULES_FILE_NAME).unlink()
    device.executor.mounts.rules.__init__(device.data / RULES_FILE_NAME)  # type: ignore[misc]
    _, seen = observable_output(device, "print('{\"step\": ' + found + '}')", outputs=[])
    assert {place for place, text in seen.items() if SECRET in text} == {
        "events", "its report", "the kept log", "followers",
    }  # fmt: skip
    plain = {"file": "numbers", "topic": "out"}
    _, seen = observable_output(device, "print(found)", outputs=[plain])
    assert SECRET in seen["outputs"]
    device.transport.problem = PacketTooLargeError(f"{SECRET} bytes")
    _, seen = observable_output(device, "print(found)", outputs=[plain])
    assert SECRET in seen["the proplet's log, of which a failed update reports the end"]


@pytest.mark.parametrize(
    "spec",
    [
        {"outputs": []},
        {"outputs": [{"file": "numbers", "topic": "out"}]},
        {"outputs": [NUMBERS, {"file": "more", "topic": "out"}]},
        {"outputs": [], "restart": "always"},
        {"stream": {"topics": ["in"], "to": "out"}},
        {"outputs": [], "stream": {"topics": ["in"], "to": "out"}},
    ],
)
def test_task_that_could_leak_outside_a_sum_is_refused_before_start(
    device: Device, spec: dict[str, Any]
) -> None:
    """SUM-030."""
    refused = device.run("print(1)", **spec)
    assert refused.reason is REFUSED
    assert "at least 3 devices; submit the task with --sum-of 3" in refused.message
    assert "data allow" not in refused.message, "that would open what its owner keeps shut"
    assert device.posted == []


def test_sum_minimum_is_checked_at_start_and_again_before_sending(
    device: Device, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SUM-030."""
    device.rule("sum_of = 4")
    assert "at least 4 devices" in device.run("print(1)").message
    device.rule("sum_of = 3")
    execute = device.executor.execute

    def then_four(effect: Any) -> Any:
        events = list(execute(effect))
        device.rule("sum_of = 4")
        return events

    monkeypatch.setattr(Executor, "execute", lambda _self, effect: then_four(effect))
    assert "at least 4 devices" in device.run("print(1)").message
    assert device.transport.sent == []


def test_plan_below_the_owner_minimum_is_refused_despite_a_valid_task(device: Device) -> None:
    """SUM-030."""
    device.rule("sum_of = 4")
    output = {**NUMBERS, "sum": {"at_least": 4, "id": "s"}}
    refused = device.run("print(1)", outputs=[output])
    assert refused.reason is REFUSED
    assert "plan has a lower device minimum" in refused.message
    assert "data allow" not in refused.message, "its owner cannot help"


def test_stricter_of_two_entries_applies(device: Device) -> None:
    """SUM-030."""
    with (device.data / RULES_FILE_NAME).open("a") as file:
        file.write("[[allow]]\nmount = 'attic'\nimages = ['program:x']\ntopics = ['#']\n")
    assert device.run("print(1)", outputs=[]).reason is REFUSED


LEAVES = "print(1); open(os.environ['{}'] + '/left', 'w').write(found)"
FINDS = "print(open(os.environ['{}'] + '/left').read())"


@programs.sandboxed
def test_persistent_files_are_hidden_from_a_later_task_without_the_mount(device: Device) -> None:
    """The later task could otherwise publish the data (SUM-032)."""
    assert device.run(LEAVES.format("HOME")).reason is None
    later = device.run(f"{FINDS.format('HOME')}", mounts=[], outputs=[])
    assert later.reason is FailureReason.EXIT_CODE
    assert SECRET not in repr(later)


def test_program_with_a_writable_folder_is_restricted_even_without_mounts(device: Device) -> None:
    """SUM-032."""
    shared = device.folder / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    allowed = {"write": [str(shared)], "env": {"SHARED": str(shared)}}
    assert device.run(LEAVES.format("SHARED"), allowed=allowed).reason is None
    later = {"mounts": [], "outputs": [], "allowed": allowed}
    assert device.run("found = ''\n" + FINDS.format("SHARED"), **later).reason is REFUSED


@pytest.mark.parametrize("more", [{"network": True}, {"devices": ["/dev/null"]}])
def test_program_with_network_or_device_access_is_restricted_without_mounts(
    device: Device, more: Any
) -> None:
    """The program could have passed the data to another process (SUM-032)."""
    assert device.run("pass", mounts=[], outputs=[], allowed=more).reason is REFUSED


@pytest.mark.parametrize("limit", [None, 1e12])
def test_output_must_have_the_value_count_set_by_the_owner(
    device: Device, limit: float | None
) -> None:
    """The count is public, so a variable length would leak data (SUM-031)."""
    device.plan(limit=limit)
    device.rule("sum_of = 3\nnumbers = 2")
    output = {**NUMBERS, "sum": {**SUM, "limit": limit}}
    printed = "print('1 ' * int(found[:4]))" if limit is None else "print('1234' * 50 + '123')"
    refused = device.run(printed, outputs=[output])
    assert refused.reason is FailureReason.OUTPUT_REFUSED
    assert "owner requires exactly 2 values" in refused.message
    assert device.transport.sent == []
    two = "print('1 2')" if limit is None else "print('1234567')"
    assert device.run(two, outputs=[output]).reason is None


def test_large_masked_input_needs_no_blob_topic_permission(device: Device) -> None:
    """The blob topics contain only a digest of masked values (SUM-031)."""
    rules = device.data / RULES_FILE_NAME
    rules.write_text(rules.read_text().replace("#", NUMBERS["topic"]))
    assert device.run("print('1 ' * 100_000)").reason is None
    assert {each.topic.split("/")[0] for each in device.transport.sent} == {"blobs", "tasks"}


def test_guest_persistent_storage_is_separate_for_sum_only_data(device: Device) -> None:
    """SUM-032."""
    keeps = guests.counts_in_keep(6)
    sha256 = device.transport.offer("ops", keeps)
    device.rule("sum_of = 3", images=(f"sha256:{sha256}",))
    image = f"blob:ops/{sha256}"
    device.launch(image)
    device.launch(image)
    (device.data / "cellar").mkdir()
    found = [device.launch(image, mounts=["cellar"], outputs=[]) for _ in range(2)]
    assert [(each.reason, each.stdout_tail) for each in found] == [(None, ""), (None, "x")]


def test_health_check_cannot_read_sum_only_data(device: Device) -> None:
    """Repeated health results would be a covert channel (SUM-031)."""
    device.run("print(1)", allowed={"mounts": ["attic"]})
    check = HealthCheck(interval_s=5, program="program:x")
    error = device.executor._run_health_check(
        check, Mock(), programs.run_request(device.folder), Stopper()
    )
    assert error is not None
    assert "only in a secure sum" in error


def test_plaintext_is_deleted_after_masking_and_resend_is_identical(device: Device) -> None:
    """SUM-033."""
    assert device.run("print(found); print(found, file=sys.stderr)").reason is None
    [first] = device.transport.sent
    left = [
        path
        for path in device.folder.rglob("*")
        if path.is_file() and path.parent != device.data / "attic"
        if SECRET.encode() in path.read_bytes()
    ]
    assert left == []
    task = device.run_effect(b"", mounts=["attic"], outputs=[NUMBERS]).spec
    wish = SendOutputs("t:1", 2, task, NOW + 60, DataAccess(("attic",), "program:x"))
    [again] = device.outputs.send(wish)
    assert again.refused is None
    assert device.transport.sent == [first, first]


def test_egress_log_records_masked_inputs_outputs_and_refusals(device: Device) -> None:
    """SUM-034."""
    topic = "tasks/sums/s/parts/p1"
    device.run("print(found)")
    [part] = device.transport.sent
    size = len(part.payload)
    masked = EgressRecord("part of a sum", "t:1", "program:x", topic, size, "s", 3, ["p2", "p3"])
    assert device.noted == [masked]
    device.noted.clear()
    device.rule("", images=("program:x",))
    plain = {"file": "numbers", "topic": "out"}
    device.run(f"print('x' * {INLINE_LIMIT})", outputs=[plain])
    assert device.noted == [EgressRecord("output", "t:1", "program:x", "out", INLINE_LIMIT + 1)]
    (device.data / RULES_FILE_NAME).write_text(
        (device.data / RULES_FILE_NAME).read_text().replace("#", "out")
    )
    assert device.run(f"print('x' * {INLINE_LIMIT})", outputs=[plain]).reason is REFUSED
    assert [record.what for record in device.noted] == ["output", "refusal"]


def test_an_extension_is_dropped_to_meet_the_owners_count(device: Device):
    """A rule written for the output without its extension keeps working (SUM-017)."""
    device.plan(limit=1e12)
    device.rule("sum_of = 3\nnumbers = 2")
    output = {**NUMBERS, "sum": {**SUM, "limit": 1e12, "extension_factor": 1_000}}
    assert device.run("print('1234' * 2 + '123')", outputs=[output]).reason is not None
    assert device.run("print('1234' * 50 + '123')", outputs=[output]).reason is None
    head, _, numbers = device.transport.sent[-1].payload.partition(b"\n")
    assert (b'"count":2,' in head, len(numbers)) == (True, 8)


@pytest.mark.parametrize("new_plan", [False, True])
def test_a_sum_that_was_already_sent_is_refused_before_the_program_runs(device: Device, new_plan):
    """A restored server repeats a sum's id, and running again would spend budget (SUM-054)."""
    device.executor = replace(
        device.executor, check_sums=device.sums["p1"].reject_repeat_contribution
    )
    assert device.run("print(1)").reason is None
    remove_tree(device.folders.attempt("t:1", 2).root)
    if new_plan:
        device.plan(limit=5.0)
    device.posted.clear()
    refused = device.run("print(2)")
    assert (refused.reason, device.posted) == (REFUSED, [])
    assert "restored from a backup" in refused.message
    assert "new id" in refused.message


def test_a_sum_that_was_not_sent_can_be_tried_again(device: Device):
    device.executor = replace(
        device.executor, check_sums=device.sums["p1"].reject_repeat_contribution
    )
    assert device.run("print('x')").reason is FailureReason.OUTPUT_REFUSED
    remove_tree(device.folders.attempt("t:1", 2).root)
    assert device.run("print(1)").reason is None


def test_a_log_group_changes_the_record_but_not_the_destination(device: Device) -> None:
    """SUM-026."""
    inputs = [{"name": "query", "text": '{"step": 7, "where": [{"age": 37}]}'}]
    device.run("print(found)", log_group="g", inputs=inputs)
    [part], [record] = device.transport.sent, device.noted
    assert (part.topic, record.topic) == ("tasks/sums/s/parts/p1", "tasks/sums/+/parts/p1")
    assert (record.task, record.count, record.bytes) == ("g", 1, len(part.payload))
    assert record.inputs == {"query": {"step": "…", "where": [{"age": 37}]}}


def test_a_log_group_records_the_outline_of_a_blob(device: Device) -> None:
    """SUM-026."""
    query = device.transport.offer("ops", b'{"step": 7, "column": "age"}')
    device.run("print(found)", log_group="g", inputs=[{"name": "query", "blob": f"ops/{query}"}])
    assert [record.inputs for record in device.noted] == [{"query": {"step": "…", "column": "age"}}]
