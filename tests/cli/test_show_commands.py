"""The `show` commands that print one entry of a `list`, and `roost data dictionary list`."""

import json
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.cli.commands.models import model, model_reading
from roost.cli.commands.tasks import workload
from roost.cli.details import select_rows
from roost.cli.options import CommandContext
from roost.client.errors import NotFound, UsageError
from roost.client.model_download import ModelHeader
from roost.client.state.serving_status import ServingDevice
from roost.client.tabular import dictionaries
from roost.protocol.round.messages import ModelIndex
from roost.protocol.task.workloads import BindingState, WorkloadsState
from roost.simulation.runs.record import RECORD_FILE, RunRecord
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

from tests.support.cli import Roost
from tests.support.ports import free_port

DIGEST = "a" * 64
Publish = Callable[..., None]


def fields(text: str) -> dict[str, str]:
    """Parse the text of a `show` command."""
    pairs = (line.partition(":") for line in text.splitlines() if line)
    return {label: value.strip() for label, _, value in pairs}


def test_selection_takes_the_only_name_or_lists_the_choices() -> None:
    def select(names: str, name: str | None) -> int:
        rows = [{"name": name} for name in names]
        return len(select_rows(rows, "name", name, noun="fruit", empty="no fruit yet"))

    assert (select("aa", None), select("aba", "a"), select("aba", "b")) == (2, 2, 1)
    with pytest.raises(UsageError, match="specify the fruit: a, b"):
        select("ba", None)
    with pytest.raises(NotFound, match="there is no fruit 'c'; choose from: a, b"):
        select("ab", "c")
    with pytest.raises(NotFound, match="no fruit yet"):
        select("", "a")


@pytest.fixture
def publish(monkeypatch: pytest.MonkeyPatch) -> Publish:
    """Return a function that replaces the server by an index with three versions of each name."""

    def line(name: str) -> dict[str, object]:
        versions = [
            {"version": number, "topic": f"fl/models/{name}_v{number}", "digest": DIGEST,
             "sha256": DIGEST, "size": 9, "form": "safetensors", "publish_id": "p",
             "architecture": "mlp", "evaluation": {"accuracy": accuracy, "num_samples": 300}}
            for number, accuracy in enumerate((0.5, 0.9, 0.7))
        ]  # fmt: skip
        promotion = {"sequence": 1, "version": 0, "sha256": DIGEST, "time": "2027-01-01T00:00:00Z"}
        return {"latest": 2, "versions": versions, "promotions": [promotion]}

    def publish(*names: str) -> None:
        index = ModelIndex.decode(json.dumps({"models": {n: line(n) for n in names}}).encode())
        for module in (model, model_reading):
            monkeypatch.setattr(module, "model_index", lambda _connection: index)
        monkeypatch.setattr(dictionaries, "fetch_model_catalog", lambda *_: index)

    schema = Schema((InputColumn("weight"), InputColumn("size")), OutputColumn("kind", ("a", "b")))
    unset = dict.fromkeys(("next_version", "rollback", "message", "why"))
    devices = [
        ServingDevice(device=name, task_id="t", version=0, is_online=online, fault=fault, **unset)
        for name, online, fault in (("a", True, None), ("b", True, "refused"), ("c", False, None))
    ]
    monkeypatch.setattr(CommandContext, "connect", lambda _call: nullcontext(SimpleNamespace()))
    monkeypatch.setattr(model, "list_serving_devices", lambda *_: devices)
    header = ModelHeader({}, {"schema": schema.to_json()})
    monkeypatch.setattr(model, "fetch_header", lambda *_: header)
    return publish


def test_model_show_has_versions_inputs_metrics_and_devices(roost: Roost, publish: Publish) -> None:
    publish("fruit")
    shown = fields(roost("model", "show").out)
    expected = {
        "version": "2",
        "inputs": "weight, size",
        "output": "kind",
        "held out": "accuracy 0.7 on 300 samples",
        "versions": "3 stored, from 0 to 2",
        "best version": "1",
        "production version": "0",
        "served on": "a (version 0), b (refused), c (offline)",
    }
    assert {label: shown[label] for label in expected} == expected
    (row,) = roost("model", "show", "--json").json
    assert row.items() >= roost("model", "list", "--json").json[-1].items()
    assert (row["versions"], row["served_on"][1]["fault"]) == ([0, 1, 2], "refused")


def test_model_show_selects_a_version_or_names_the_choices(roost: Roost, publish: Publish) -> None:
    publish("fruit", "wine")
    for reference, version in {
        "wine": 2,
        "wine@1": 1,
        "wine@best": 1,
        "wine@production": 0,
    }.items():
        (row,) = roost("model", "show", reference, "--json").json
        assert row["topic"] == f"fl/models/wine_v{version}"
    assert "--model NAME; available models: fruit, wine" in roost("model", "show").err
    for reference, message in {
        "": "the model's name or version is empty",
        "beer": "no model 'beer'; available models: fruit, wine",
        "wine@7": "there is no version 7 of wine",
        "wine@fl/models/fruit_v1": "must be NAME or NAME@VERSION",
    }.items():
        assert message in roost("model", "show", reference).err


def test_dictionary_list_omits_other_models(roost: Roost, publish: Publish) -> None:
    publish("fruit")
    assert "roost data dictionary publish" in roost("data", "dictionary", "list").out
    publish("fruit", "trial_dictionary")
    listed = roost("data", "dictionary", "list", "--json").json
    assert listed == [{"dictionary": "trial", "latest": 2, "versions": [0, 1, 2]}]


def test_workload_show_needs_no_suffix(roost: Roost, monkeypatch: pytest.MonkeyPatch) -> None:
    files = [BindingState(file=f"{n}.toml", sha256=DIGEST, schedules=(n,)) for n in ("fl", "disk")]
    monkeypatch.setattr(CommandContext, "connect", lambda _call: nullcontext())
    monkeypatch.setattr(workload, "get_retained", lambda *_: WorkloadsState(bindings=tuple(files)))
    for name in ("disk", "disk.toml"):
        shown = fields(roost("workload", "show", name).out)
        assert shown == {"file": "disk.toml", "schedules": "disk", "sha256": DIGEST}


def test_data_show_names_the_target_of_a_linked_folder(roost: Roost, tmp_path: Path) -> None:
    for folder in ("data/other", "private"):
        Path(folder).mkdir(parents=True)
    Path("data/scans").symlink_to(tmp_path / "private")
    shown = fields(roost("data", "show", "scans", "--data-dir", "data").out)
    assert (shown["dataset"], shown["link to"]) == ("scans", str(tmp_path / "private"))
    assert "specify the dataset: other, scans" in roost("data", "show", "--data-dir", "data").err


def test_simulation_show_defaults_to_the_most_recent_run(roost: Roost) -> None:
    assert "start one with `roost try`" in roost("simulation", "show").err
    for started, name in enumerate(("old", "new")):
        record = RunRecord(name=name, started=started, status="finished", result={"loss": started})
        record.settings["hyperparams.lr"] = 0.1
        (folder := Path(".roost/runs", name)).mkdir(parents=True)
        (folder / RECORD_FILE).write_text(record.model_dump_json())
    shown = fields(roost("simulation", "show").out)
    assert (shown["name"], shown["result"], shown["hyperparams"]) == ("new", "loss 1", '{"lr":0.1}')
    assert roost("simulation", "show", "old", "--json").json[0]["result"] == {"loss": 0}


def test_program_show_prints_permissions_without_passwords(roost: Roost, tmp_path: Path) -> None:
    at = ("--file", tmp_path / "programs.toml")
    for name in ("disk", "other"):
        options = ("--network", "--no-sandbox", "--env", "DB_PASSWORD=hunter2hunter2")
        assert roost("program", "allow", name, *at, *options, "--", "df", "-h").code == 0
    shown = fields(roost("program", "show", "program:disk", *at).out)
    assert shown["command"].endswith("df -h")
    assert "network" in shown["may"]
    as_json = roost("program", "show", "disk", "--json", *at)
    assert as_json.json == roost("program", "list", "--json", *at).json[:1]
    assert "hunter2" not in as_json.out


def test_user_show_and_team_show(roost: Roost) -> None:
    assert roost("broker", "setup", "--listen", f"127.0.0.1:{free_port(others=2)}").code == 0
    assert roost("user", "add", "ada", "--role", "analyst").code == 0
    assert fields(roost("user", "show", "ada").out)["role"] == "analyst"
    assert "choose from: ada, operator" in roost("user", "show", "bob").err
    assert "roost team add" in roost("team", "show").err
    assert roost("team", "add", "red").code == 0
    shown = fields(roost("team", "show", "red").out)
    assert (shown["state"], shown["users"]) == ("stopped", "operator")
