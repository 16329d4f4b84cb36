"""An experiment's curve, read back as the tools that draw it do."""

import csv
import io
import re
import struct
from pathlib import Path

import pytest
from roost.client.curve_export import export_to_mlflow, export_to_tensorboard, write_csv
from roost.client.experiments import CurvePoint, CurveRow, _row
from tensorboardX.proto.event_pb2 import Event

pytestmark = pytest.mark.extra

ROWS: list[CurveRow] = [
    {"round": 1, "outcome": "completed", "model": "m_v1", "updates": 3, "samples": 9,
     "seconds": 0.5, "accuracy": 0.75},
    {"round": 2, "outcome": "completed", "model": "m_v2", "updates": 2, "samples": 6,
     "seconds": 0.25, "training loss": 0.125, "error (%)": 4.0},
]  # fmt: skip
POINTS = {
    ("updates", 1, 3.0), ("samples", 1, 9.0), ("seconds", 1, 0.5), ("accuracy", 1, 0.75),
    ("updates", 2, 2.0), ("samples", 2, 6.0), ("seconds", 2, 0.25), ("training loss", 2, 0.125),
    ("error (%)", 2, 4.0),
}  # fmt: skip


@pytest.fixture(autouse=True)
def _no_telemetry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")


def read_events(folder: Path) -> set[tuple[str, int, float]]:
    (file,) = folder.iterdir()
    data, points = io.BytesIO(file.read_bytes()), set()
    while head := data.read(12):
        event = Event.FromString(data.read(struct.unpack("<Q", head[:8])[0]))
        data.read(4)
        points |= {(value.tag, event.step, value.simple_value) for value in event.summary.value}
    return points


def test_csv_has_all_columns_with_missing_values_empty() -> None:
    out = io.BytesIO()
    write_csv(ROWS, out)
    first, second = csv.DictReader(io.StringIO(out.getvalue().decode()))
    assert (first["accuracy"], first["training loss"]) == ("0.75", "")
    assert (second["accuracy"], second["training loss"]) == ("", "0.125")


def test_tensorboard_export_has_a_point_for_each_metric_value(tmp_path: Path) -> None:
    """TensorBoard replaces some characters in names with underscores."""
    export_to_tensorboard(ROWS, tmp_path)
    found = read_events(tmp_path)
    assert found == {(re.sub(r"\W", "_", name), step, value) for name, step, value in POINTS}


@pytest.mark.parametrize("form", ["sqlite:///{}/mlflow.db", "{}", "file://{}"])
def test_mlflow_export_creates_a_run_with_params_and_metrics(tmp_path: Path, form: str) -> None:
    mlflow = pytest.importorskip("mlflow", reason="SKIPPED LOUDLY: mlflow is not installed")
    where = form.format(tmp_path)
    name = export_to_mlflow(ROWS, "digits-1", {"lr": 0.1}, where, 1.0)
    client = mlflow.MlflowClient(tracking_uri=f"sqlite:///{tmp_path}/mlflow.db")
    run = client.get_run(name)
    assert run.info.run_name == "digits-1"
    assert run.data.params == {"lr": "0.1"}
    assert {
        (key, point.step, point.value)
        for key in run.data.metrics
        for point in client.get_metric_history(name, key)
    } == {(re.sub("[(%)]", "_", name), *more) for name, *more in POINTS}


AWKWARD = ["acc (%)", "acc [%]", "acc ___", "f1/", "f1", "/f1", "a//b", "../x", ".", "x" * 300]
AWKWARD_ROWS: list[CurveRow] = [{"round": 1, **{name: n for n, name in enumerate(AWKWARD)}}]


@pytest.mark.parametrize("name", ["round", "samples", "epsilon", "training loss"])
def test_a_metric_never_replaces_another_column(name: str) -> None:
    point = CurvePoint(round=3, outcome="completed", samples=100, metrics={"loss": 0.5})
    assert _row(point, {name: 7.0}, {}) == _row(point, {}, {}) | {f"evaluation {name}": 7.0}
    assert {7.0, 8.0} <= {*_row(point, {name: 7.0, f"evaluation {name}": 8.0}, {}).values()}


def test_similar_names_get_separate_tensorboard_curves(tmp_path: Path) -> None:
    export_to_tensorboard(AWKWARD_ROWS, tmp_path)
    values = {tag: value for tag, _, value in read_events(tmp_path)}
    assert (len(values), values["f1"]) == (len(AWKWARD), AWKWARD.index("f1"))


def test_mlflow_accepts_every_name_in_the_chosen_experiment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mlflow = pytest.importorskip("mlflow", reason="SKIPPED LOUDLY: mlflow is not installed")
    monkeypatch.setenv("MLFLOW_EXPERIMENT_NAME", "trial")
    name = export_to_mlflow(AWKWARD_ROWS, "run", {"drop (%)": 1}, str(tmp_path), 1.0)
    client = mlflow.MlflowClient(tracking_uri=f"sqlite:///{tmp_path}/mlflow.db")
    run = client.get_run(name)
    assert sorted(run.data.metrics.values()) == list(range(len(AWKWARD)))
    assert run.data.metrics["acc ___"] == AWKWARD.index("acc ___")
    assert client.get_experiment(run.info.experiment_id).name == "trial"
