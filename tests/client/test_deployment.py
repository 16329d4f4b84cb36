"""Roost from Python, as a notebook uses it."""

from __future__ import annotations

import csv
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from roost.client import NoBroker, RoostError, UsageError, connect
from roost.client.mqtt import broker_discovery
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.defaults import resolve_labels
from roost.protocol.round.messages import (
    CurvePoint,
    ExperimentCurve,
    ExperimentState,
    ExperimentStatus,
    MeasureOn,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.topics import EXPERIMENT_CURVE, EXPERIMENT_STATE, ROUND_COMPLETE
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.topics import PRESENCE
from roost.site.broker import BrokerLaunchPlan

from tests.support.cli import PROPLETS, Roost, RunningRoost
from tests.support.partial_requests import complete, partial_request
from tests.support.ports import free_port
from tests.support.tutorial import Page

pytestmark = [pytest.mark.system, pytest.mark.extra]

PAGE = Page("../guides/python-client.md")


def test_documented_python_examples_run(
    running: RunningRoost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = running.state.root.parent
    monkeypatch.chdir(folder)
    monkeypatch.delenv("ROOST_BROKER", raising=False)
    if not (folder / ".roost").exists():
        (folder / ".roost").symlink_to(running.state.root)
    names: dict[str, Any] = {}
    outputs = {}
    for block in PAGE.blocks:
        if block.language == "python":
            capsys.readouterr()
            exec(compile(block.text, str(PAGE.path), "exec"), names)
        elif block.output_name:
            outputs[block.output_name] = capsys.readouterr().out
    assert [each.name for each in names["roost"].proplets() if each.online] == list(PROPLETS)
    assert names["change"].state is ExperimentStatus.COMPLETED
    frame, model = names["frame"], names["model"]
    assert list(frame.index) == [1, 2, 3]
    assert frame["accuracy"].notna().tolist() == [True, True, True]
    assert frame["model"].iloc[-1] == model.version.topic
    assert model["layers.0.weight"].shape == (16, 64)
    assert model["layers.0.weight"].dtype == np.float32
    assert model.metadata["architecture"] == "mlp"
    PAGE.check("devices", outputs["devices"])
    assert "2 updates" in PAGE.check("round", outputs["round"])
    PAGE.check("experiment", outputs["experiment"])
    assert "layers.1.bias (10,) float32\n" in PAGE.check("model", outputs["model"])


def test_unknown_ids_and_options_raise_descriptive_errors(running: RunningRoost) -> None:
    roost = connect(state=running.state.root)
    with pytest.raises(RoostError, match="unknown round 'nobody'"):
        next(roost.rounds.watch("nobody"))
    with pytest.raises(RoostError, match="unknown experiment 'nobody'"):
        roost.experiments("nobody").frame()
    with pytest.raises(UsageError, match="invalid round id 'a/b'"):
        next(roost.rounds.watch("a/b"))
    with pytest.raises(UsageError, match="unknown option 'hyperparam'; valid options: model"):
        roost.rounds.start(hyperparam={"lr": 1})  # type: ignore[call-arg]
    with pytest.raises(UsageError, match="there is no model 'nothing'"):
        roost.rounds.start(model="nothing")
    with pytest.raises(RoostError, match="there is no version 999 of global_model"):
        roost.models.pull(999)
    with pytest.raises(RoostError, match="unknown strategy 'mean'; available: fedadagrad"):
        roost.rounds.start(strategy="mean")


def test_connect_finds_the_state_folder_or_explains_how_to_specify_it(
    running: RunningRoost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("ROOST_BROKER", raising=False)
    monkeypatch.setattr(broker_discovery, "DEFAULT_BROKER", f"mqtt://127.0.0.1:{free_port()}")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(
        NoBroker, match=r"\.roost is not a Roost state folder, .* connect\(state=FOLDER\)"
    ):
        connect()
    (tmp_path / ".roost").symlink_to(running.state.root)
    instance = running.state.read_instance()
    assert instance is not None
    assert connect(state=tmp_path).broker == connect().broker == instance.broker


def test_round_id_cannot_be_reused(running: RunningRoost) -> None:
    """NumPy scalars are also accepted as hyperparameters."""
    roost = connect(state=running.state.root)
    settings = {"epochs": np.int64(1), "lr": np.float32(0.5)}
    assert roost.rounds.start("once", participants=PROPLETS[0], hyperparams=settings) == "once"
    *_, end = roost.rounds.watch("once")
    assert isinstance(end, RoundComplete)
    assert (end.outcome, end.updates) == (RoundStatus.COMPLETED, 1)
    assert roost.rounds.outcome("once") == end
    assert [each.status for each in roost.rounds() if each.round_id == "once"] == [end.outcome]
    with pytest.raises(RoostError, match="round once already exists"):
        roost.rounds.start("once")


def test_predict_on_a_file_or_dataframe_matches_the_cli(
    running: RunningRoost, roost: Roost
) -> None:
    file = Path("berries.csv")
    file.write_text(
        "weight;redness;kind\n" + "0,9;0,1;pear\n1,1;0,2;pear\n0,2;0,9;apple\n0,3;0,8;apple\n" * 3
    )
    where = ["--label", "kind", "--on", PROPLETS[0], "--dataset", "berries"]
    assert roost("data", "import", file, *where, *running.at).code == 0
    made = roost("model", "init", "--dataset", "berries", "--model", "berries", *running.at)
    assert made.code == 0, made.err
    told = roost("model", "predict", file, "--model", "berries", *running.at).out.splitlines()
    expected = [row["predicted kind"] for row in csv.DictReader(told, delimiter=";")]
    models = connect(state=running.state.root).models
    answers = models.predict(file, name="berries")
    assert [each.value for each in answers] == expected
    assert all(each.certainty is not None and 0.5 <= each.certainty <= 1 for each in answers)
    frame = pd.read_csv(file, sep=";", decimal=",")
    assert models.predict(frame, name="berries") == answers

    file.write_text('note,weight,redness\n"ripe,,\nsize 5",0.2,0.9\nfine,0.3,0.8\n')
    joined = "lines 2 to 3 are read as one row"
    assert joined in roost("model", "predict", file, "--model", "berries", *running.at).err
    with pytest.warns(UserWarning, match=joined) as caught:
        answers = models.predict(file, name="berries")
    assert caught[0].filename == __file__
    # A DataFrame's rows are unambiguous, so it causes no warning.
    assert models.predict(pd.read_csv(file), name="berries") == answers


def test_long_experiment_curve_includes_every_round(broker: BrokerLaunchPlan, roost: Roost) -> None:
    """Some brokers cap a wildcard's retained messages."""
    number = 130
    with BrokerConnection.connect(broker.url) as wire:
        for each in range(1, number + 1):
            name = f"long:{each:04d}"
            end = RoundComplete(
                round_id=name, outcome=RoundStatus.COMPLETED, metrics={"loss": each}
            )
            wire.publish(ROUND_COMPLETE.format(round_id=name), end, retain=True, expiry_s=None)
        state = ExperimentState(
            experiment_id="long",
            state=ExperimentStatus.COMPLETED,
            rounds=number,
            rounds_completed=number,
        )
        topic = EXPERIMENT_STATE.format(experiment_id="long")
        wire.publish(topic, state, retain=True, expiry_s=None)
    frame = connect(broker.url).experiments("long").frame()
    assert frame["training loss"].tolist() == list(range(1, number + 1))
    written = roost("experiment", "export", "long", "--csv", "-", "--broker", broker.url)
    rows = list(csv.DictReader(written.out.splitlines()))
    assert [float(row["training loss"]) for row in rows] == list(range(1, number + 1))


def test_curve_export_is_complete_or_fails_with_the_reason(
    broker: BrokerLaunchPlan, roost: Roost
) -> None:
    """Regression: `export` wrote only a header and exited with 0."""
    table = ("--csv", "-", "--broker", broker.url)
    with BrokerConnection.connect(broker.url) as wire:
        for name, done in (("kept", 60), ("gone", 60), ("new", 0)):
            state = ExperimentState(
                experiment_id=name, state=ExperimentStatus.STOPPED, rounds=60, rounds_completed=done
            )
            topic = EXPERIMENT_STATE.format(experiment_id=name)
            wire.publish(topic, state, retain=True, expiry_s=None)
        for part, rounds in enumerate((range(1, 51), range(51, 61))):
            points = tuple(
                CurvePoint(
                    round=number,
                    outcome=RoundStatus.COMPLETED,
                    model_topic=f"fl/models/m_v{number}",
                    base_model=f"fl/models/m_v{number - 1}",
                    base_evaluation={"accuracy": number / 100, "num_samples": 9},
                    evaluation={"accuracy": 0.61, "num_samples": 9} if number == 60 else {},
                )
                for number in rounds
            )
            topic = EXPERIMENT_CURVE.format(experiment_id="kept", n=part)
            curve = ExperimentCurve(experiment_id="kept", points=points)
            wire.publish(topic, curve, retain=True, expiry_s=None)
    frame = connect(broker.url).experiments("kept").frame()
    assert frame["accuracy"].tolist() == pytest.approx([n / 100 for n in range(2, 62)])
    assert len(roost("experiment", "export", "kept", *table).out.splitlines()) == 61
    for name, why in (
        ("gone", "ROOST_KEEP_ROUNDS"),
        ("new", "no round of experiment new has finished"),
    ):
        answer = roost("experiment", "export", name, *table)
        assert (answer.code, answer.out) == (1, "")
        assert why in answer.err
    with pytest.warns(UserWarning, match="the 60 rounds of experiment gone are no longer retained"):
        assert connect(broker.url).experiments("gone").rows() == []


def test_curve_keeps_test_metrics_of_deleted_versions(broker: BrokerLaunchPlan) -> None:
    """Regression: the curve of a test set lacked all but the newest fifty versions."""
    topics = [f"fl/models/gone_v{number}" for number in (1, 2)]
    with BrokerConnection.connect(broker.url) as wire:
        for number, topic in enumerate(topics, start=1):
            name, completed = f"tested:{number:04d}", RoundStatus.COMPLETED
            made = RoundComplete(round_id=name, outcome=completed, model_topic=topic)
            measured = RoundComplete(
                round_id=f"{name}.test",
                outcome=completed,
                base_model=topic,
                base_evaluation={"accuracy": number / 4, "num_samples": 9},
                measure_on=MeasureOn.ALL,
            )
            for end in (made, measured):
                at = ROUND_COMPLETE.format(round_id=end.round_id)
                wire.publish(at, end, retain=True, expiry_s=None)
        state = ExperimentState(
            experiment_id="tested",
            state=ExperimentStatus.COMPLETED,
            rounds=2,
            rounds_completed=2,
            order={"test_on": "desk"},
        )
        wire.publish(
            EXPERIMENT_STATE.format(experiment_id="tested"), state, retain=True, expiry_s=None
        )
    rows = connect(broker.url).experiments("tested").rows()
    assert [row.get("test accuracy") for row in rows] == [0.25, 0.5]
    assert [row.get("accuracy") for row in rows] == [None, None]


def test_frame_without_pandas_suggests_installing_pandas(
    running: RunningRoost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "pandas", None)
    with pytest.raises(UsageError, match="pip install pandas"):
        connect(state=running.state.root).experiments("any").frame()


def test_labels_select_participants(broker: BrokerLaunchPlan) -> None:
    """A participant must be online, have every label and be able to run the image."""
    rooms = {"a": {"room": "lab", "power": "mains"}, "b": {"room": "lab"}, "c": {"room": "attic"}}
    with BrokerConnection.connect(broker.url) as wire:
        for name, labels in rooms.items():
            card = Presence(
                proplet_id=name, status=PresenceStatus.ONLINE, boot_id="b", labels=labels
            )
            wire.publish(PRESENCE.format(proplet_id=name), card, retain=True)
        assert resolve_labels(
            wire, partial_request({"labels": {"room": "lab"}, "k_of_n": 1})
        ).fields == {"participants": ["a", "b"], "k_of_n": 1}
        chosen = resolve_labels(
            wire, partial_request({"labels": {"room": "lab", "power": "mains"}})
        )
        assert chosen.participants == ("a",)
        with pytest.raises(UsageError, match="no online proplet with room=cellar"):
            resolve_labels(wire, partial_request({"labels": {"room": "cellar"}}))
        with pytest.raises(UsageError, match="not both"):
            resolve_labels(
                wire, partial_request({"labels": {"room": "lab"}, "participants": ["a"]})
            )


def test_round_defaults_to_secure_aggregation_if_devices_require_it(
    broker: BrokerLaunchPlan,
) -> None:
    """SUM-036."""
    with BrokerConnection.connect(broker.url) as wire:
        for name in ("a", "b", "c"):
            card = Presence(
                proplet_id=name,
                status=PresenceStatus.ONLINE,
                boot_id="b",
                runtimes=("program",),
                programs=("digits",),
                sums_of={"train": 3},
            )
            wire.publish(PRESENCE.format(proplet_id=name), card, retain=True)
        order = {"task_wasm_image": "program:digits", "model_uri": "fl/models/m_v1"}
        filled = complete(wire, order)
        assert (filled.update_type, filled.sum_of) == ("sum", 3)


def test_device_holding_the_test_set_is_excluded_from_default_participants(
    broker: BrokerLaunchPlan,
) -> None:
    """Regression: programs trained on the test set, which inflated the metrics."""
    with BrokerConnection.connect(broker.url) as wire:
        for name in ("a", "b", "c"):
            card = Presence(
                proplet_id=name,
                status=PresenceStatus.ONLINE,
                boot_id="b",
                runtimes=("program",),
                programs=("digits",),
            )
            wire.publish(PRESENCE.format(proplet_id=name), card, retain=True)
        order = {"task_wasm_image": "program:digits", "model_uri": "fl/models/m_v1"}
        order["experiment_id"] = "e"
        assert complete(wire, {**order, "test_on": "b"}).participants == ("a", "c")
        assert complete(wire, order).participants == ("a", "b", "c")
        with pytest.raises(UsageError, match="unknown proplet 'd' as the test device"):
            complete(wire, {**order, "test_on": "d"})
        named = {**order, "test_on": "b", "participants": ["a", "b"]}
        assert complete(wire, named).participants == ("a", "b")
