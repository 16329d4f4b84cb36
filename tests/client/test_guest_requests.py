"""Checks and notices for requests that run the built-in training guest."""

import json
import subprocess
import sys
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests import differential_privacy, guest_checks, model_defaults
from roost.protocol.round.messages import ModelIndex, ModelLine, RoundComplete, RoundStatus
from roost.protocol.round.privacy import Spent
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.topics import PRESENCE
from roost.site.broker.selection import BrokerLaunchPlan

from tests.support.model_versions import version
from tests.support.partial_requests import complete

REQUEST = {"model_uri": "m", "participants": ["a"], "experiment_id": "e", "rounds": 2}
FORECAST = {"kind": "series", "columns": ["a", "b", "c"], "targets": ["a", "b"]}


@pytest.fixture
def wire(broker: BrokerLaunchPlan) -> Iterator[BrokerConnection]:
    """A connection to a broker with one device and a graph model."""
    line = ModelLine(latest=0, versions=(version(0, architecture="graph"),))
    device = Presence(proplet_id="a", status=PresenceStatus.ONLINE, boot_id="b")
    with BrokerConnection.connect(broker.url) as connection:
        connection.publish(MODEL_INDEX.template, ModelIndex(models={"m": line}), retain=True)
        connection.publish(PRESENCE.format(proplet_id="a"), device, retain=True)
        yield connection


def serve_graph(monkeypatch: pytest.MonkeyPatch, loss: str, **declared: Any) -> None:
    """Replace the model's header with that of a graph from 24 x 3 values to 4 x 2."""
    metadata = {
        "architecture": "graph",
        "graph": json.dumps({"nodes": [{"shape": [1, 24, 3]}], "loss": loss, "input": "float"}),
        "output_shape": "[4, 2]",
        "input": json.dumps({"v": 1, **declared}),
    }
    for module in (differential_privacy, guest_checks, model_defaults):
        monkeypatch.setattr(module, "fetch_header", lambda *_: SimpleNamespace(metadata=metadata))


def test_the_guest_checks_hyperparameters_before_the_start(
    wire: BrokerConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With secure aggregation, devices would withhold the reason (ROUND-064)."""
    serve_graph(monkeypatch, "cross_entropy")
    typo = {**REQUEST, "hyperparams": {"optimizer": "adam"}}
    with pytest.raises(UsageError, match=r'"optimizer" must be "sgd" or "adamw", not "adam"$'):
        complete(wire, typo)
    complete(wire, {**REQUEST, "hyperparams": {"optimizer": "adamw"}})
    complete(wire, {**typo, "task_wasm_image": "program:own"})


def test_a_regression_model_has_no_accuracy_target(
    wire: BrokerConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ROUND-064."""
    request = {**REQUEST, "until": {"accuracy": 0.9}}
    serve_graph(monkeypatch, "cross_entropy")
    complete(wire, request)
    serve_graph(monkeypatch, "mse")
    with pytest.raises(UsageError, match=r"regression model.*--until loss="):
        complete(wire, request)


@pytest.mark.parametrize(
    ("declared", "unit", "words"),
    [
        (FORECAST, "window", ["up to 28 windows", "--stride 28"]),
        ({"kind": "series"}, "window", ["several windows", "--stride"]),
        ({"kind": "text"}, "sequence", ["document"]),
        ({"kind": "image"}, "image", ["person"]),
    ],
)
def test_the_epsilon_notice_names_the_unit(
    wire: BrokerConnection,
    monkeypatch: pytest.MonkeyPatch,
    declared: dict[str, Any],
    unit: str,
    words: list[str],
) -> None:
    """A row of a series is in many windows, so the guarantee does not hold for it (DP-019)."""
    serve_graph(monkeypatch, "mse", **declared)
    counted = RoundComplete.model_construct(
        outcome=RoundStatus.COMPLETED,
        updates=1,
        base_evaluation={"num_samples": 540.0},
        privacy=Spent.model_construct(gaussian=()),
    )
    monkeypatch.setattr(differential_privacy, "round_changes", lambda *_, **__: [counted])
    notes: list[str] = []
    hyperparams = {"epochs": 0.5, "dp_sgd": {"clip": 2}}  # valid only before calibration
    complete(wire, {**REQUEST, "epsilon": 8, "hyperparams": hyperparams}, tell=notes.append)
    text = "\n".join(notes)
    assert all(part in text for part in (f"removing one {unit} ", f"540 {unit}s", *words)), text
    assert "single rows" not in text


def test_hyperparams_go_unchecked_where_memory_cannot_be_executable():
    """Earlier releases' dashboard unit sets MemoryDenyWriteExecute, and must still start rounds."""
    code = (
        "import ctypes, sys\n"
        "if ctypes.CDLL(None).prctl(65, 1, 0, 0, 0): sys.exit(77)\n"  # PR_SET_MDWE
        "from roost.modeling.local_guest import find_hyperparams_error\n"
        "print(find_hyperparams_error({'optimizer': 'adam'}))"
    )
    if sys.platform != "linux":
        pytest.skip("needs Linux")
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False)
    if result.returncode == 77:
        pytest.skip("needs Linux 6.3")
    assert result.stdout == b"None\n", result.stderr
