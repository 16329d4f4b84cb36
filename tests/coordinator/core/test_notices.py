"""Rounds and experiments store their notices and device failures."""

from dataclasses import replace

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.core.events import EvaluationArrived, TaskStateChanged
from roost.coordinator.core.external_state import TaskInfo
from roost.protocol.round.messages import EvaluationStart, RoundStart
from roost.protocol.round.notices import (
    MAX_DEVICES,
    MAX_PER_CODE,
    MAX_TEXT_CHARS,
    Notice,
    merge_notices,
    omission_notice,
)
from roost.protocol.round.request_notices import decode_notices, encode_notices
from roost.protocol.round.topics import EXPERIMENT_STATE, ROUND_COMPLETE, ROUND_STATE
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.warnings import warning_codes_in
from roost.wire.notes import INFO
from roost.wire.redaction import redact_payload

from tests.coordinator.core.test_experiments import (
    connected_world,
    deliver_starts,
    experiment_request,
    start_experiment,
)
from tests.coordinator.world import BASE, IMAGE, World, sha

START_FIELDS = {
    "round_id": "r",
    "model_uri": BASE,
    "task_wasm_image": IMAGE,
    "participants": ("a",),
    "k_of_n": 1,
}
PREPARATION_NOTICE = Notice.of("preparation", "c is left out: é\n\x00", ["c"])


def warn(world, device, *texts, round_id="r", digest=None, codes=()):
    digest = digest or world.round(round_id).start_sha256
    task = TaskInfo(
        f"{round_id}:{device}", TaskStatus.RUNNING, digest, warnings=texts, warning_codes=codes
    )
    world.handle(TaskStateChanged(world.now, round_id, device, task))


def crash(world, device, round_id="r"):
    world.task(device, TaskStatus.FAILED, round_id, "exit_code", detail="KeyError: secret")


def send_update(world, device, round_id, **fields):
    base = world.round(round_id).model_uri
    return world.deliver_update(
        replace(world.make_update(device, round_id), base_model_uri=base, **fields)
    )


def listed(report):
    return [(notice.text, *notice.devices) for notice in report.notices]


def test_repeated_warnings_merge_but_different_names_do_not():
    """Warnings that differ only in a value merge; another start's are ignored (NOTICE-001)."""
    world = World()
    world.open()
    warn(world, "b", "loss 1.5", "fc.0.weight is unused")
    warn(world, "a", "loss -2e-3", "fc.2.weight is unused")
    warn(world, "c", "from another request", digest="other")
    assert listed(world.state()) == [
        ("loss 1.5", "a", "b"),
        ("fc.0.weight is unused", "b"),
        ("fc.2.weight is unused", "a"),
    ]


def test_a_noisy_script_neither_grows_the_list_nor_displaces_other_notices():
    """Notices are capped in number, length and devices, and omissions are shown (NOTICE-001)."""
    noise = [Notice.of("script", f"w{n % 40} " * 999, [f"d{n}"]) for n in range(1000)]
    notices = merge_notices((), [*noise, PREPARATION_NOTICE])
    assert notices[MAX_PER_CODE:] == (omission_notice(), PREPARATION_NOTICE)
    first = notices[0]
    assert (len(first.text), len(first.devices), first.more_devices) == (
        MAX_TEXT_CHARS,
        MAX_DEVICES,
        True,
    )
    assert merge_notices(notices, noise) == notices


@pytest.mark.parametrize("kind", ["rounds", "experiments"])
def test_a_repeat_with_other_notes_is_the_same_request(kind):
    """A repeat without the notices is accepted, and the first notices remain (NOTICE-002)."""
    world, request = (
        connected_world(),
        RoundStart(**START_FIELDS) if kind == "rounds" else experiment_request(),
    )
    for notices in ((PREPARATION_NOTICE,), ()):
        payload, properties = request.with_notices(notices).encode(), encode_notices(notices)
        message = ReceivedMessage(f"fl/{kind}/start", payload, properties=properties)
        world.handle(MessageDecoder(None)(message, world.now))
    assert (world.state() if kind == "rounds" else world.experiment("e")).notices == (
        PREPARATION_NOTICE,
    )
    assert not world.status().refusals


def test_request_notices_are_bounded_and_validated():
    """A request's notices are truncated, get a fixed code, and may be malformed (NOTICE-002)."""
    notes = [Notice.of("preparation", f"{n}" + "語" * 999, level=INFO) for n in range(9)]
    properties = encode_notices([*notes, PREPARATION_NOTICE])
    assert properties[0][1].isprintable()
    assert decode_notices(properties) == (*notes[:2], PREPARATION_NOTICE, omission_notice())
    assert decode_notices(encode_notices([Notice.of("model_worse", "x")]))[0].code == "preparation"
    assert "ignored the request's notices" in decode_notices([("notices", "[")])[0].text


def test_a_warning_after_the_end_and_a_restart_is_stored():
    """A late warning updates the states, but the outcome is not published again (NOTICE-003)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world, rounds=1))
    warn(world, "a", "early", round_id="e:0001")
    send_update(world, "a", "e:0001")
    assert world.experiment("e").state.final
    world.restart()
    world.connect()
    warn(world, "a", "late", round_id="e:0001")
    assert (
        listed(world.experiment("e"))
        == listed(world.state("e:0001"))
        == [("early", "a"), ("late", "a")]
    )
    assert listed(world.outcome("e:0001")) == [("early", "a")]
    assert len(world.published_on("fl/rounds/e:0001/complete")) == 1


def test_a_known_warning_does_not_republish_the_experiment():
    world = connected_world()
    deliver_starts(world, start_experiment(world))
    for round_id, expected in (("e:0001", 1), ("e:0002", 0)):
        deliver_starts(world, send_update(world, "a", round_id))
        before = len(world.published_on("fl/experiments/e/state"))
        warn(world, "a", "late", round_id=round_id)
        assert len(world.published_on("fl/experiments/e/state")) - before == expected


def test_an_evaluation_gets_early_and_late_warnings_and_keeps_its_result():
    """Warnings from before the start and after the end are both listed (NOTICE-003)."""
    world, start, result = (
        connected_world(),
        EvaluationStart(**START_FIELDS),
        {"loss": 1.0, "num_samples": 5},
    )
    warn(world, "a", "early", digest=sha(start.encode().decode()))
    world.submit_start(start)
    world.handle(EvaluationArrived(world.now, "r", "a", result))
    warn(world, "a", "late")
    assert listed(world.state()) == [("early", "a"), ("late", "a")]
    assert world.state().evaluation == world.outcome().base_evaluation != {}


@pytest.mark.parametrize(
    ("history", "is_named"),
    [("crash slow crash", True), ("crash update", False), ("update crash", False), ("slow", False)],
)
def test_a_device_that_failed_and_never_contributed_is_named(history, is_named):
    """Only a device that crashed and never sent an update gets `no_contribution` (NOTICE-004)."""
    world = connected_world()
    effects = start_experiment(world, rounds=len(history.split()))
    for action in history.split():
        assert not world.experiment("e").notices
        (start,) = deliver_starts(world, effects)
        if action == "crash":
            crash(world, "b", start.round_id)
        send_update(world, "uninvited", start.round_id)
        effects = send_update(world, "b" if action == "update" else "a", start.round_id)
    end = world.experiment("e")
    assert [(n.code, n.devices) for n in end.notices] == [("no_contribution", ("b",))] * is_named
    assert [failure.device for failure in end.device_failures] == ["b"] * ("crash" in history)


def test_an_evaluation_is_not_a_contribution():
    """A device that only evaluated is still reported as not having contributed (NOTICE-004)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world, rounds=1, evaluate_every=1))
    crash(world, "b", "e:0001")
    send_update(world, "a", "e:0001")
    start = EvaluationStart.decode(world.published_on("fl/rounds/evaluate")[-1])
    world.submit_start(start)
    world.handle(EvaluationArrived(world.now, start.round_id, "b", {"loss": 1.0, "num_samples": 5}))
    assert [notice.devices for notice in world.experiment("e").notices] == [("b",)]


def test_an_experiment_lists_the_coordinators_warnings():
    """A round's non-finite warning and the hint on metrics reach the experiment (NOTICE-004)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world, rounds=1))
    send_update(world, "a", "e:0001", metrics={}, not_finite=("loss",))
    warning, hint = world.experiment("e").notices
    assert warning == Notice.of("not_finite", world.outcome("e:0001").message, ["a"])
    assert (hint.code, hint.level) == ("no_metrics", INFO)


def test_a_failure_is_a_device_a_task_and_a_cause():
    """Failed, rejected and missing devices each get a structured failure record (NOTICE-005)."""
    world = World()
    world.open(who="abcd")
    world.send_update("a")
    crash(world, "b")
    assert world.state().device_failures[0].text == "KeyError: secret"
    world.send_update("c", base_model_uri="fl/models/other_v0")
    world.advance_time(61)
    failures = world.outcome().device_failures
    assert [(f.device, f.task_id, f.kind, f.cause) for f in failures] == [
        ("b", "r:b", "failed", "exit_code"),
        ("c", "r:c", "rejected", "wrong_base"),
        ("d", None, "missing", "missing"),
    ]
    assert "other_v0" in failures[1].text
    assert world.state().device_failures == failures


@pytest.mark.parametrize("update_type", ["F32", "sum"])
def test_devices_that_delivered_or_were_cancelled_are_not_blamed(update_type):
    """When one crash fails the round, only the crashed device is listed as failed (NOTICE-005)."""
    world = World()
    world.open(k=3, update_type=update_type)
    world.task("a", TaskStatus.SUCCEEDED)
    crash(world, "b")
    world.advance_time(30)
    assert [failure.device for failure in world.outcome().device_failures] == ["b"]


def test_viewers_get_codes_and_devices_without_a_scripts_text():
    """Redaction removes a script's text from round and experiment states (NOTICE-006)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world, rounds=1))
    warn(world, "a", "secret", round_id="e:0001")
    crash(world, "b", "e:0001")
    send_update(world, "a", "e:0001")
    for topic in ("fl/rounds/e:0001/state", "fl/rounds/e:0001/complete", "fl/experiments/e/state"):
        copy = redact_payload(
            (ROUND_STATE, ROUND_COMPLETE, EXPERIMENT_STATE), topic, world.published_on(topic)[-1]
        )
        assert b"secret" not in copy
        assert b'"code":"script"' in copy
        assert b'"cause":"exit_code"' in copy
    assert b"used no update from b" in copy


def test_a_script_can_give_a_warning_only_the_code_of_a_schedule():
    """Any code but `lr_schedule` becomes `script`; a mismatched list is ignored (NOTICE-003)."""
    world = World()
    world.open()
    texts, codes = ["a", "b", "c"], ["", "lr_schedule", "model_worse"]
    assert warning_codes_in({"warnings": texts, "warning_codes": codes[1:]}) == ()
    warn(world, "a", *texts, codes=warning_codes_in({"warnings": texts, "warning_codes": codes}))
    notices = world.round("r").diagnostics.notices
    assert [notice.code for notice in notices] == ["script", "lr_schedule", "script"]
