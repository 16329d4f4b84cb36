"""Sensors, fog nodes on Spark, and a cloud: as its page says."""

import csv
import importlib
import importlib.util
import json
import os
import runpy
import shutil
import subprocess
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Any
from unittest.mock import Mock
from urllib.request import urlopen

import numpy as np
import pytest

from tests.support.kafka import kafka_cluster
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

HERE = Path(__file__).parents[2] / "examples/edge-fog-cloud"
RUN = (sys.executable, HERE / "run.py")
BACK = "restarted fog-2 from its checkpoint"


NEEDS_SPARK = pytest.mark.skipif(
    shutil.which("java") is None or importlib.util.find_spec("pyspark") is None,
    reason="SKIPPED LOUDLY: Java or PySpark is not installed here; `make spark` brings the latter",
)


@pytest.fixture(autouse=True)
def _beside(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the example's files be imported, which are no package."""
    monkeypatch.syspath_prepend(HERE)


@pytest.fixture
def detector() -> ModuleType:
    """Load what fog nodes learn."""
    return importlib.import_module("detector")


def test_averaged_model_outperforms_each_local_model(detector: ModuleType) -> None:
    """Each hall sees only about half of the temperature range."""
    halls = [detector.readings(seed, low, low + 0.6) for seed, low in (("a", 0.0), ("b", 0.4))]
    alone, both = [detector.initial_model(), detector.initial_model()], detector.initial_model()
    for _ in range(10):
        rows = [[(x, y) for x, y, _ in islice(hall, 300)] for hall in halls]
        alone = [detector.train(*pair) for pair in zip(alone, rows, strict=True)]
        first, second = (detector.train(both, each)["w"][0] for each in rows)
        both = {"w": [[(x + y) / 2 for x, y in zip(first, second, strict=True)]], "b": [0.0]}
    found, false = detector.evaluate(both)
    assert (found > 0.99, false < 0.01) == (True, True)
    assert all(detector.evaluate(each)[1] > 0.5 for each in alone)


def test_replayed_batch_is_not_trained_on_twice(detector: ModuleType, tmp_path: Path) -> None:
    """Spark redelivers a batch after a restart."""
    make = importlib.import_module("node").Node
    rows = [(0.5, 0.9)] * 400
    node = make(tmp_path)
    node.learn(rows, 0)
    learned = node.alone
    node.answer(detector.initial_model())
    assert not node.rows
    for again in (node, make(tmp_path)):
        again.learn(rows, 0)
        assert (again.alone, len(again.rows)) == (learned, 0)


@pytest.mark.parametrize(("version", "here"), [(None, ""), ("11.0.2", " (found Java 11)")])
def test_missing_or_old_java_is_reported_with_the_install_command(
    tmp_path: Path, version: str | None, here: str
) -> None:
    if version is not None:
        java = tmp_path / "java"
        java.write_text(f"#!/bin/sh\necho 'openjdk version \"{version}\" 2019-01-15' >&2\n")
        java.chmod(0o755)
    done = subprocess.run(
        RUN, cwd=tmp_path, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    cure = f"Java 17 or newer, for Spark: apt install default-jre-headless{here}\n"
    assert cure in done.stderr


@pytest.mark.parametrize(
    ("model", "message"), [(None, "3 rounds in a row failed"), ("v1", "8 rounds in a row missed")]
)
def test_repeated_failures_stop_the_example(model: str | None, message: str) -> None:
    roost = Mock()
    outcome = Mock(model_topic=model, duration_s=1.0, verdicts={"proplet-2": "late"})
    roost.rounds.watch.side_effect = [[outcome]] * 8
    roost.models.pull.return_value = {"w": np.zeros((1, 9)), "b": np.zeros(1)}
    with pytest.raises(SystemExit, match=message):
        runpy.run_path(str(HERE / "run.py"))["train"](roost, [Mock(), Mock()], 4, 2, Mock())


TELEMETRY = """
import datetime, json, pathlib, drift
spark = drift.start_spark()
begin = datetime.datetime(2026, 12, 1)
rows = [
    (b"proplets/attic/telemetry",
     json.dumps({"load": 0.5 + n % 5 / 10 + 9 * (n > 160), "thermal": "fair"}).encode(),
     "telemetry", begin + datetime.timedelta(seconds=3 * n))
    for n in range(200)
]
records = spark.createDataFrame(rows, "key binary, value binary, topic string, timestamp timestamp")
rows = drift.windows(records, "1 minute").collect()
found = drift.Drift(pathlib.Path("usual.json")).detect(rows)
print(json.dumps(list(found)))
"""


@pytest.mark.slow
@pytest.mark.thorough
@NEEDS_SPARK
def test_load_anomaly_is_reported_each_minute(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", TELEMETRY],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(HERE), "SPARK_LOCAL_IP": "127.0.0.1"},
        capture_output=True,
        text=True,
        check=False,
        timeout=2 * DEADLINE_S,
    )
    assert done.returncode == 0, done.stderr
    reports = json.loads(done.stdout)
    assert [(each["reading"], each["n"]) for each in reports] == [("load", 20)] * 2
    assert (reports[0]["mean"] > 9, reports[0]["usual"] < 1) == (True, True)


@pytest.fixture
def folder() -> Iterator[Path]:
    """Return a folder that others may enter: as root, programs run as a user of their own."""
    with TemporaryDirectory(prefix="roost-fog-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.fixture(params=["three-nodes", "own-kafka"])
def options(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[str]]:
    """Provide the options for a running cluster, or none, so that the example starts Kafka."""
    if request.param == "own-kafka":
        yield []
        return
    with kafka_cluster(tmp_path, nodes=3) as servers:
        yield ["--servers", servers]


def three_rounds(page: str) -> Any:
    """The model's curve on Roost's page, which hears of the third round perhaps a moment later."""

    def read_curve() -> Any:
        with urlopen(f"{page}/api/v1/models/fog/curve", timeout=DEADLINE_S) as answer:
            return json.load(answer)

    return wait_until(
        read_curve, "the curve has three rounds", accept=lambda curve: len(curve["loss"]) >= 3
    )


@pytest.mark.slow
@pytest.mark.thorough
@NEEDS_SPARK
def test_training_converges_when_a_node_is_killed_and_restarted(
    folder: Path, options: list[str]
) -> None:
    told, curve = [], {}
    with Process(
        # `timeout` lets it end what it started, which would outlive a process that is killed.
        ["timeout", "900", *RUN, *options],
        cwd=folder,
        env={**os.environ, "ROOST_DASHBOARD_PORT": str(free_port())},
        stdout=subprocess.PIPE,
        text=True,
    ) as run:
        assert run.stdout is not None
        for line in run.stdout:
            sys.stdout.write(line)
            told.append(line.strip())
            if told[-1] == BACK:
                page = next(each for each in told if "dashboard:" in each).split()[-1]
                curve = three_rounds(page)
    logs = {each.name: each.read_text()[-2000:] for each in folder.glob("*/*.log")}
    assert run.returncode == 0, (told, logs)
    missed = told[told.index("killed fog-2") : told.index(BACK)]
    assert any(each.startswith("without") and "proplet-2" in each for each in missed)
    assert curve["loss"][2] < curve["loss"][1] < curve["loss"][0]
    rows = list(csv.DictReader((folder / "edge-fog-cloud/loss.csv").read_text().splitlines()))
    last, *alone = rows[-3:]
    assert float(last["faults found"]) > 0.95
    assert float(last["false alarms"]) < 0.1 < min(float(each["false alarms"]) for each in alone)
