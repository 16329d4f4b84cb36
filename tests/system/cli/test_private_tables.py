"""Building a first model for private data: from a public sample, or from what devices may send."""

import re
import sys
from pathlib import Path

import httpx
import numpy as np
import pytest
from roost.client import connect
from roost.tables import PublicColumn, ReadOptions, import_table
from safetensors.numpy import save_file

from tests.support.waiting import DEADLINE_S

from .test_privacy_canaries import DEVICES, HEADER, SUM, fleet, ordinary_rows, recording, schema_of

__all__ = ["fleet"]

pytestmark = pytest.mark.system

SAMPLE = "id;weight;colour;kind\n7;1,5 kg;red;pear\n9;0,5 kg;green;apple\n3;1,0 kg;red;pear\n"
SCRIPT = """
import roost.train as fl
import numpy as np
model = {"w": np.zeros(2, "f4")}
with fl.round(model, samples=10):
    model["w"] += 0.5
"""


def give(fleet, mount, *tables):
    for device, text in zip(DEVICES, tables, strict=False):
        Path("t.csv").write_text(text)
        import_table(Path("t.csv"), fleet.state.mount(device, mount), "outcome")


def table(*extra, rows=40):
    return "\n".join([HEADER, *ordinary_rows(np.random.default_rng(rows), rows), *extra, ""])


def train(fleet, roost, mount, *options):
    return roost("experiment", "start", "--dataset", mount, "--rounds", 1, *options, *fleet.at)


def test_a_sample_makes_the_same_model_in_the_command_and_the_sdk(fleet, roost):
    Path("sample.csv").write_text(SAMPLE)
    models = connect(state=fleet.state.root).models
    options = ["--table", "sample.csv", "--leave-out", "id", "--hidden", 4, "--model", "command"]
    with recording(fleet) as traffic:
        answer = roost("model", "init", *options, *fleet.at)
        answers = ReadOptions(leave_out=frozenset({"id"}))
        models.init("sample.csv", label="kind", name="sdk", hidden=[4], answers=answers)
    assert "predicts kind from colour, weight" in answer.err
    assert not [each.topic for each in traffic if each.topic.startswith("tasks/")]
    columns = models.pull(name="command").columns
    assert columns.features == (
        PublicColumn("colour", "words", levels=("green", "red")),
        PublicColumn("weight", "number", "kg", (), (0.5, 1.5), 1.0, pytest.approx(6**-0.5)),
    )
    assert columns.label == PublicColumn("kind", "classes", levels=("apple", "pear"))
    models.init(columns, name="reused", hidden=[4])
    pulled = [models.pull(name=name) for name in ("command", "sdk", "reused")]
    assert len({(each.version.digest, each.metadata["schema"]) for each in pulled}) == 1


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (("--table", "absent.csv"), "cannot read absent.csv"),
        (("--table", "sample.csv", "--label", "sort"), "has no column 'sort'"),
        (("--table", "pears.csv", "--label", "kind"), "only one class of kind"),
        (("--table", "sample.csv", "--dataset", "study"), "use --model study"),
        (("--dataset", "study", "--label", "kind"), "--label needs --table"),
        (("--sum-of", 3), "--sum-of needs --dataset"),
    ],
)
def test_invalid_sample_or_option_is_rejected(roost, options, error):
    Path("sample.csv").write_text(SAMPLE)
    Path("pears.csv").write_text(SAMPLE.replace("apple", "pear"))
    answer = roost("model", "init", *options)
    assert answer.code == 2
    assert error in answer.err


def test_incompatible_table_is_excluded_without_sending_its_summary(fleet, roost):
    """Each device checks compatibility locally (TABLE-012)."""
    give(
        fleet, "misfit", table(), table(*["120,80,asthma,secret"] * 5), table().replace("ght", "g")
    )
    Path("sample.csv").write_text(table(rows=8))
    connect(state=fleet.state.root).models.init("sample.csv", name="misfit")
    with recording(fleet) as traffic:
        answer = train(fleet, roost, "misfit")
    assert "from 1 update over 40 samples" in answer.out
    assert "proplet-2 is left out: it has a class of outcome that the model does not" in answer.err
    assert "proplet-3 is left out: it has no column weight; it has weig" in answer.err
    assert not [m.topic for m in traffic if b"secret" in m.payload or b'"squares"' in m.payload]
    assert connect(state=fleet.state.root).models.pull(name="misfit").columns is not None


def test_a_column_that_one_device_has_is_rounded_before_the_sum(fleet, roost):
    """TABLE-013: the total would be the statistics of that device."""
    unweighed = re.sub(r"(?m)^([\d.]+),[\d.]+,", r"\1,,", table())
    give(fleet, "sparse", table(), unweighed, unweighed)
    options = ["--dataset", "sparse", "--model", "sparse", "--sum-of", 3]
    answer = roost("model", "init", *options, *fleet.at)
    assert "fewer than 3 devices have values in weight" in answer.err
    weight = schema_of(fleet, "sparse").inputs[2]
    assert (weight.mean, weight.scale) == (80, 8)


@pytest.mark.parametrize(
    ("tables", "error"),
    [
        ([table()] * 2, "only 2 can take part"),
        ([table(rows=4)] * 3, "outcome has too few common classes"),
    ],
    ids=["two-devices", "tiny-tables"],
)
def test_failed_private_model_init_suggests_a_public_sample(fleet, roost, tables, error):
    mount = f"few-{len(tables)}"
    give(fleet, mount, *tables)
    answer = train(fleet, roost, mount, *SUM)
    assert answer.code == 1
    assert error in answer.err
    assert f"--table SAMPLE.csv --label COLUMN --model {mount}`" in answer.err.splitlines()[-1]
    assert mount not in connect(state=fleet.state.root).models()


def test_the_command_and_the_api_name_a_column_of_rare_categories(fleet, roost):
    rows = (f"{n}.5,{'wxyz'[n % 4]},{['ill', 'well'][n % 2]}" for n in range(12))
    give(fleet, "small", "\n".join(["age,diagnosis,outcome", *rows]))
    answer = roost("model", "init", "--dataset", "small", "--model", "common", *fleet.at)
    assert "does not use diagnosis" in answer.err
    assert schema_of(fleet, "common").sizes == (1, 2)
    url = f"{fleet.ready['dashboard']}/api/v1/models"
    response = httpx.post(url, json={"name": "by-api", "data": "small"}, timeout=DEADLINE_S)
    assert "does not use diagnosis" in " ".join(response.json()["notes"])


def test_sdk_and_api_report_unprotected_statistics(fleet, roost, caplog):
    give(fleet, "named", *[table()] * 3)
    client = connect(state=fleet.state.root)
    client.models.init_from_devices("named", sum_of=3)
    assert "each device sends in the clear" in caplog.text
    request = {"hyperparams": {"dataset": "named"}, "update_type": "sum", "rounds": 1}
    experiment = client.experiments.start(model="named", **request)
    assert "the exact means and standard deviations over all devices" in caplog.text
    list(experiment.watch())
    url = f"{fleet.ready['dashboard']}/api/v1/experiments?wait=60"
    response = httpx.post(url, json={"data": "named", **request}, timeout=DEADLINE_S)
    assert "the server still sees" in " ".join(response.json()["notes"])


def test_evaluation_device_does_not_reveal_statistics_or_rare_classes(fleet, roost):
    give(fleet, "tested", table(), table(), table("120,80,kuru,secret"))
    with recording(fleet) as traffic:
        answer = train(fleet, roost, "tested", "--epsilon", 3, "--test-on", "proplet-3")
    assert "on 40 samples of proplet-3" in answer.out
    assert not [m.topic for m in traffic if b"secret" in m.payload or b"kuru" in m.payload]
    [reply] = [m.payload for m in traffic if re.fullmatch("fl/tables/.*/proplet-3", m.topic)]
    assert b'"sum"' not in reply


@pytest.mark.parametrize("rule", [("--sum-of", 3), ("--epsilon", 3)], ids=["summed", "budgeted"])
def test_script_under_a_data_policy_gets_a_model_push_hint(fleet, roost, rule):
    name = f"net-{rule[0].strip('-')}"
    Path.cwd().chmod(0o755)  # The program may run as another user.
    Path("net.py").write_text(SCRIPT)
    assert roost("program", "allow", name, *fleet.at, "--", sys.executable, "net.py").code == 0
    for device in DEVICES:
        fleet.state.mount(device, name).mkdir(parents=True)
        where = ["--on", device, "--dataset", name, "--image", f"program:{name}"]
        assert roost("data", "allow", *where, *rule, *fleet.at).code == 0
    answer = train(fleet, roost, name, "--program", name, *rule)
    assert answer.code == 1
    assert "order it with" not in answer.err
    assert "submit the task with" not in answer.err
    [command] = re.findall(r"`roost (model push[^`]*)`", answer.err)
    save_file({"w": np.zeros(2, "f4")}, "first.safetensors")
    assert roost(*command.split(), *fleet.at).code == 0
    if rule[0] == "--sum-of":
        assert "from 3 updates" in train(fleet, roost, name, "--program", name, *rule).out


@pytest.mark.parametrize(
    ("fields", "note"),
    [
        ({"update_type": "sum"}, "exact count, mean and standard deviation over all devices"),
        ({"epsilon": 3}, "each device's update, row count and metrics, with noise"),
        ({}, "no privacy protection"),
    ],
)
def test_api_previews_privacy_disclosures_without_launching_tasks(fleet, fields, note):
    url = f"{fleet.ready['dashboard']}/api/v1/previews"
    with recording(fleet) as traffic:
        response = httpx.post(url, json={"data": "previewed", **fields}, timeout=DEADLINE_S)
    assert note in " ".join(response.json()["notes"])
    assert not [each.topic for each in traffic if each.topic == "tasks/launch"]


def test_epsilon_is_calibrated_to_the_people_of_a_table_with_an_id(fleet, roost):
    """DP-016: 200 people with 20 rows each are counted as 200, also under a budget."""
    header, *rows = table(rows=4000).splitlines()
    Path("t.csv").write_text(
        f"patient,{header}\n" + "".join(f"P{n % 200},{row}\n" for n, row in enumerate(rows))
    )
    for device in DEVICES:
        import_table(Path("t.csv"), fleet.state.mount(device, "visits"), "outcome", id="patient")
        budget = ["--on", device, "--dataset", "visits", "--epsilon", 9]
        assert roost("data", "allow", *budget, *fleet.at).code == 0
    Path("sample.csv").write_text(table(rows=8))
    connect(state=fleet.state.root).models.init("sample.csv", name="visits")
    options = ["--epsilon", 8, "--hyperparams", '{"epochs": 1}']
    result = train(fleet, roost, "visits", *options)
    assert result.code == 0, result.err
    assert "holds for all rows of a person" in result.err
    # The mean of the noisy counts has a standard deviation of 5.2, so the margin is 8 deviations.
    assert 150 < int(re.search(r"about ([\d,]+) rows per device", result.err)[1]) < 250
    again = train(fleet, roost, "visits", "--fresh", *options)
    assert again.code == 1
    assert "budget" in again.err


def test_training_on_a_table_without_a_label_names_the_fix(fleet, roost):
    Path("t.csv").write_text(table())
    for device in DEVICES:
        import_table(Path("t.csv"), fleet.state.mount(device, "unlabeled"))
    result = train(fleet, roost, "unlabeled")
    assert result.code != 0
    assert "has no label" in result.err
    assert "--label COLUMN" in result.err


def test_secure_aggregation_warns_of_a_sample_with_other_spellings(fleet, roost):
    """TABLE-020."""
    give(fleet, "spelled", *[table()] * 3)
    Path("sample.csv").write_text(table(rows=8).replace("zoster", "Z").replace("asthma", "A"))
    connect(state=fleet.state.root).models.init("sample.csv", name="spelled")
    result = train(fleet, roost, "spelled", *SUM)
    assert result.code == 0, result.err
    assert re.search(r"warning: .*'diagnosis' \('A', 'Z'\).*model init --table", result.out)
