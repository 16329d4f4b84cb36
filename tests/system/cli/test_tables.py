"""Tables that people sent around, given to two proplets as they are; a model, and its answers."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.formats.model import parse_model
from roost.tables import schema_from_json
from safetensors.numpy import save_file

from tests.support.cli import CommandResult, Roost, RunningRoost

pytestmark = pytest.mark.system

# A device names a class only if five rows have it.
ATTIC = "weight,redness,kind\n" + "0.9,0.1,pear\n1.0,0.2,pear\n0.2,0.9,apple\n0.3,0.8,apple\n" * 3
CELLAR = "redness;weight;kind\n" + "0,1;0,8;pear\n0,9;0,3;apple\n1,0;0,1;apple\n" * 5
QUICK = '{"epochs": 8, "batch_size": 2}'


def give(
    running: RunningRoost, roost: Roost, mount: str, *tables: str, label: str = "kind"
) -> None:
    """Import a table for each proplet."""
    for number, text in enumerate(tables, 1):
        file = Path(f"{mount}-{number}.csv")
        file.write_text(text)
        where = ["--on", f"proplet-{number}", "--dataset", mount]
        answer = roost("data", "import", file, "--label", label, *where, *running.at)
        assert answer.code == 0, answer.err


def learn(running: RunningRoost, roost: Roost, mount: str) -> CommandResult:
    """Run some rounds on tables, with a model made for them."""
    order = ["--dataset", mount, "--rounds", 3, "--hyperparams", QUICK]
    return roost("experiment", "start", *order, *running.at)


def test_tables_with_different_column_order_and_delimiter_train_and_predict(
    running: RunningRoost, roost: Roost
) -> None:
    give(running, roost, "fruit", ATTIC, CELLAR)
    answer = learn(running, roost, "fruit")
    assert answer.code == 0, answer.err
    assert "from 2 updates over 27 samples" in answer.out
    for number, text in ((1, ATTIC), (2, CELLAR)):
        said = roost("model", "predict", f"fruit-{number}.csv", "--model", "fruit", *running.at)
        header, *rows = said.out.splitlines()
        separator = ",;"[number - 1]
        assert header.split(separator)[3:] == [
            "predicted kind",
            "certainty",
            "probability of kind = pear",
        ]
        assert [row.split(separator)[3] for row in rows] == [
            line.split(separator)[2] for line in text.splitlines()[1:]
        ]


def test_unused_columns_and_different_magnitudes_are_reported(
    running: RunningRoost, roost: Roost
) -> None:
    """TABLE-021."""
    rows = [(n % 5 + 1, f"0.{n % 7},{('apple', 'pear')[n % 2]}") for n in range(12)]
    first = "weight,redness,kind\n" + "".join(f"{weight},{rest}\n" for weight, rest in rows)
    second = "Size,weight,redness,kind\n"
    second += "".join(f"{weight % 2}.5,{weight}0,{rest}\n" for weight, rest in rows)
    give(running, roost, "apart-units", first, second)
    answer = learn(running, roost, "apart-units")
    assert answer.code == 0, answer.err
    assert "too few devices have them: 'Size' (proplet-2)." in answer.err
    assert "devices: 'weight' (about 28.8 on proplet-2, 3.61 on proplet-1)." in answer.err


def test_rollback_redirects_a_scheduled_experiment(running: RunningRoost, roost: Roost) -> None:
    """EXP-024."""
    give(running, roost, "yearly", ATTIC, CELLAR)
    assert learn(running, roost, "yearly").code == 0
    schedule = ["--id", "leap", "--dataset", "yearly", "--at", "0 0 29 2 *", "--detach"]
    assert roost("experiment", "start", *schedule, *running.at).code == 0
    answer = roost("model", "rollback", 1, "--model", "yearly", *running.at)
    assert roost("experiment", "stop", "leap", *running.at).code == 0
    assert "experiment leap continues from fl/models/yearly_v4" in answer.err


def test_evaluation_device_is_excluded_from_training(running: RunningRoost, roost: Roost) -> None:
    give(running, roost, "tested", ATTIC, CELLAR)
    for _ in range(2):
        order = ["--dataset", "tested", "--rounds", 1, "--test-on", "proplet-2"]
        answer = roost("experiment", "start", *order, *running.at)
        assert answer.code == 0, answer.err
        assert "from 1 update over 12 samples" in answer.out
        assert "on 15 samples of proplet-2" in answer.out


def test_evaluation_data_adds_classes_but_does_not_affect_scaling(
    running: RunningRoost, roost: Roost
) -> None:
    strange = "redness,weight,kind\n" + "900,700,pear\n800,500,plum\n" * 5
    give(running, roost, "apart", ATTIC, strange)
    options = ["--dataset", "apart", "--rounds", 1, "--test-on", "proplet-2"]
    answer = roost("experiment", "start", *options, *running.at)
    assert answer.code == 0, answer.err
    assert "on 10 samples of proplet-2" in answer.out
    with BrokerConnection.connect(resolve_broker_url(None, running.state.root)) as wire:
        model = parse_model(wire.fetch("fl/models/apart_v0", 30.0))
    schema = schema_from_json(model.metadata["schema"])
    assert schema.output.classes == ("apple", "pear", "plum")
    assert [each.mean for each in schema.inputs] == [0.5, 0.5]


def test_device_with_mismatched_columns_is_excluded_and_named(
    running: RunningRoost, roost: Roost
) -> None:
    give(running, roost, "typo", ATTIC, ATTIC.replace("weight,redness", "mass,hue"))
    answer = learn(running, roost, "typo")
    assert answer.code == 0, answer.err
    assert "warning: proplet-2 is left out: it has no column redness, weight; it has" in answer.err
    assert "from 1 update over 12 samples" in answer.out
    again = learn(running, roost, "typo")
    assert again.code == 0, again.err
    assert "warning: proplet-2 is left out: it has no column redness, weight; it has" in again.err


def test_device_that_withholds_its_schema_can_train_an_existing_model(
    running: RunningRoost, roost: Roost
) -> None:
    give(running, roost, "quiet", ATTIC, CELLAR)
    assert learn(running, roost, "quiet").code == 0
    only = ["--on", "proplet-2", "--dataset", "quiet", "--topic", "fl/rounds/+/updates/proplet-2"]
    allowed = roost("data", "allow", *only, *running.at)
    assert allowed.code == 0, allowed.err
    answer = learn(running, roost, "quiet")
    assert answer.code == 0, answer.err
    assert "from 2 updates over 27 samples" in answer.out


def test_model_without_a_schema_rejects_a_different_column_order(
    running: RunningRoost, roost: Roost
) -> None:
    numbers = ATTIC.replace("pear", "0").replace("apple", "1")
    turned = "".join(
        f"{b},{a},{c}\n" for a, b, c in (line.split(",") for line in numbers.splitlines())
    )
    give(running, roost, "bare", numbers, turned)
    roost("model", "init", "--arch", "mlp", "--layers", "2,2", "--model", "bare", *running.at)
    order = ["--model", "bare", "--hyperparams", '{"dataset": "bare"}', "-k", 2, "--round-time", 60]
    answer = roost("round", "start", *order, *running.at)
    assert answer.code == 1
    assert "other_columns" in answer.out + answer.err


def test_script_model_is_rejected_for_the_default_guest_before_any_round(
    running: RunningRoost, roost: Roost
) -> None:
    save_file({"0.weight": np.ones((2, 2)), "0.bias": np.ones(2)}, "pumps.safetensors")
    pushed = roost("model", "push", "pumps.safetensors", "--model", "pumps", *running.at)
    assert pushed.code == 0, pushed.err
    data = ["--dataset", "pumps"]
    for more in (data, [*data, "--on", "proplet-1"], ["--model", "pumps"]):
        answer = roost("experiment", "start", "--id", "never", *more, *running.at)
        assert answer.code == 2
        assert "fl/models/pumps_v0 is a script's model" in answer.err
        assert "another --model" in answer.err
        assert "--program" in answer.err
    assert "never" not in roost("experiment", "list", *running.at).out


@pytest.mark.parametrize("more", [(), ("--on", "proplet-1,proplet-2")])
def test_a_model_of_unknown_architecture_is_fetched_once(
    running: RunningRoost, roost: Roost, monkeypatch: pytest.MonkeyPatch, more: tuple[str, ...]
) -> None:
    name = "chosen" if more else "all"
    give(running, roost, name, *[ATTIC.replace("pear", "0").replace("apple", "1")] * 2)
    layer = {"layers.0.weight": np.ones((2, 2), "f4"), "layers.0.bias": np.ones(2, "f4")}
    save_file(layer, "plain.safetensors")
    pushed = roost("model", "push", "plain.safetensors", "--model", name, *running.at)
    assert pushed.code == 0, pushed.err
    fetched: list[str] = []
    fetch = BrokerConnection.fetch

    def count(wire: BrokerConnection, topic: str, timeout_s: float) -> bytes:
        fetched.append(topic)
        return fetch(wire, topic, timeout_s)

    monkeypatch.setattr(BrokerConnection, "fetch", count)
    answer = roost("experiment", "start", "--dataset", name, *more, "--rounds", 1, *running.at)
    assert answer.code == 0, answer.out + answer.err
    assert fetched == [f"fl/models/{name}_v0"]


def test_missing_table_and_missing_schema_are_reported(running: RunningRoost, roost: Roost) -> None:
    answer = learn(running, roost, "nothing")
    assert answer.code == 1
    assert "no device reported the columns of 'nothing'" in answer.err
    Path("new.csv").write_text("weight\n1\n")
    answer = roost("model", "predict", "new.csv", *running.at)
    assert answer.code == 2
    assert "has no column schema" in answer.err


def test_single_round_on_a_dataset_builds_its_model_and_can_be_repeated(
    running: RunningRoost, roost: Roost
) -> None:
    give(running, roost, "once", ATTIC, CELLAR)
    for _ in range(2):
        result = roost("round", "start", "--id", "once", "--dataset", "once", *running.at)
        assert (result.code, "once_v1" in result.out) == (0, True), result.err
    assert "was started before" in result.err
