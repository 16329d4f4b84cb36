"""The version that each device serves."""

from contextlib import nullcontext

import pytest
from roost.cli import app
from roost.cli.commands.models import model_promotion
from roost.cli.options import CommandContext
from roost.cli.table_rows import format_for_display, task_rows
from roost.cli.tasks.follow import format_task
from roost.client.state.read_model import ReadModel
from roost.client.state.serving_status import ServingDevice
from roost.protocol.round.messages import ModelIndex, ModelLine
from roost.protocol.round.promotion import Promotion, PromotionDecision
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.request import TaskInput
from roost.protocol.task.services.deployment import Deployment
from roost.protocol.task.services.rolling_update import UpdateState, UpdateStatus
from roost.protocol.task.state import Tally

from tests.support.model_versions import version

from .messages import experiment, presence, retained_message, task


def inputs(number, model="m"):
    topic, digest = f"fl/models/production/{model}", str(number) * 64
    return (TaskInput(name="model", topic=topic, follow=True, followed_sha256=digest),)


def service(id_, number, status="running", model="m", **fields):
    group, _, device = id_.partition(":")
    place = {"group": group, "proplet": device} if device else {"deployment": Deployment(desired=3)}
    return task(id_, status, followed_inputs=inputs(number, model), **place, **fields)


def rollout():
    """Return the messages of a rollout of version 2, which has reached one of three devices."""
    time = "2026-01-01T00:00:00Z"
    promotions = tuple(
        Promotion(sequence=n, version=n, sha256=str(n) * 64, time=time, reason=f"<b>{n}</b>")
        for n in (1, 2)
    )
    line = ModelLine(latest=2, versions=(version(2, "e:0002"),), promotions=promotions)
    return (
        retained_message(MODEL_INDEX, ModelIndex(models={"m": line})),
        presence("a"),
        presence("b", "offline"),
        service("s", 1),
        service("s:a", 2, progress={"printed": 9, "error_lines": 2, "warning_lines": 1}),
        service("s:b", 1, progress={"printed": "many"}),
        service("s:c", 2, "dispatched", replaced_inputs=inputs(1)),
        service("other", 1, model="n"),
        service("other:a", 1, model="n"),
    )


def test_each_device_has_its_own_version_evidence_and_counts(harness):
    harness.publish(*rollout())
    page = harness.get("models/m/serving", limit=2)
    fields = ("device", "version", "why", "answers", "errors", "outside_schema")
    assert [[item[field] for field in fields] for item in page["items"]] == [
        ["a", 2, "promoted manually: <b>2</b>", 7, 2, 1],
        ["b", 1, "promoted manually: <b>1</b>", None, None, None],
    ]
    assert (page["total"], page["services"], page["items"][1]["is_online"]) == (3, ["s"], False)
    [last] = harness.get("models/m/serving", after=page["next"])["items"]
    assert (last["device"], last["version"], last["next_version"]) == ("c", 1, 2)
    update = UpdateStatus(state=UpdateState.ROLLED_BACK, devices=3, message="a: bad file")
    harness.publish(service("s", 1, update=update))
    assert harness.get("models/m/serving")["items"][0]["rollback"] == "a: bad file"
    assert harness.call("GET", "/api/v1/models/x/serving").status_code == 404


def test_a_service_that_awaits_the_first_promotion_is_listed(harness):
    harness.publish(rollout()[0], task("s", "queued", followed_inputs=inputs(1)))
    assert harness.get("models/m/serving")["services"] == ["s"]


def test_a_rejected_candidate_is_shown_with_its_experiment_and_is_no_failure(harness):
    decision = PromotionDecision(round=1, candidate="fl/models/m_v1", outcome="rejected", text="")
    harness.publish(experiment("e", promotion=decision))
    assert harness.get("experiments/e")["promotion"]["outcome"] == "rejected"
    assert harness.get("now")["failures"] == []


@pytest.mark.parametrize("failed", [0, 1])
def test_the_command_shows_a_problem_until_it_is_over(harness, monkeypatch, capsys, failed):
    ends = ("2026-01-01T00:00:00+00:00",) * 2
    harness.publish(
        *rollout(),
        task("s", followed_inputs=inputs(1), deployment=Deployment(desired=3, failed=failed)),
        service("s:a", 2, message="data_refused: no local broker", ends=ends),
    )
    devices = [ServingDevice(**item) for item in harness.get("models/m/serving")["items"]]
    history = ModelIndex.decode(rollout()[0].payload).models["m"].promotions
    monkeypatch.setattr(CommandContext, "connect", lambda _: nullcontext())
    monkeypatch.setattr(model_promotion, "model_index", lambda _: None)
    monkeypatch.setattr(model_promotion, "promotion_history", lambda *_: history)
    monkeypatch.setattr(model_promotion, "list_serving_devices", lambda *_: devices)
    assert app.main(["model", "promotions", "--model", "m"]) == 0
    output = "".join(capsys.readouterr())
    assert ("warning: a: data_refused: no local broker" in output) == bool(failed)


def test_a_service_with_a_fault_is_neither_serving_nor_running(harness, monkeypatch, capsys):
    """TASK-193."""
    why, counts = "data_refused: no local broker", Deployment(desired=1, unhealthy=1)
    ends, tally = ("2026-01-01T00:00:00+00:00",) * 2, Tally(proplets=1)
    group = {"deployment": counts, "tally": tally, "message": "refused on a", "fault": "failing"}
    messages = (
        *rollout()[:2],
        task("s", "running", followed_inputs=inputs(2), **group),
        service("s:a", 2, message=why, ends=ends, fault="refused"),
    )
    harness.publish(*messages)
    (item,) = harness.get("models/m/serving")["items"]
    assert (item["is_serving"], item["fault"], item["message"]) == (False, "refused", why)
    assert [harness.get(f"tasks/{id_}")["fault"] for id_ in ("s", "s:a")] == ["failing", "refused"]

    history = ModelIndex.decode(rollout()[0].payload).models["m"].promotions
    monkeypatch.setattr(CommandContext, "connect", lambda _: nullcontext())
    monkeypatch.setattr(model_promotion, "model_index", lambda _: None)
    monkeypatch.setattr(model_promotion, "promotion_history", lambda *_: history)
    monkeypatch.setattr(model_promotion, "list_serving_devices", lambda *_: [ServingDevice(**item)])
    assert app.main(["model", "promotions", "--model", "m"]) == 0
    table, notes = capsys.readouterr()
    assert "a" not in table.split()
    assert f"warning: a: {why}; not serving (refused)" in notes

    site = ReadModel()
    for message in messages:
        site.apply(message, 0.0)
    rows = task_rows(site, 0.0, ["s", "s:a"])
    assert [row["state"] for row in rows] == ["running", "running"]
    shown = [(row["state"], row["message"]) for row in format_for_display(rows)]
    assert shown == [("failing", f"a: {why}"), ("refused", why)]
    assert "running" not in format_task(site.task("s:a"), with_history=True)
