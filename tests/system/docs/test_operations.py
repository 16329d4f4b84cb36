"""The operator's guide: every command in it works as it stands there, every number holds."""

import gc
import os
import re
import subprocess
import sys
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.metrics import Metrics
from roost.chassis.problems import gauge
from roost.cli.app import main
from roost.coordinator.adapters import learning_metrics
from roost.manager.adapters import proplet_metrics
from roost.manager.binding_layers import BindingLayers
from roost.protocol.round.messages import ExperimentStatus
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker_config.mosquitto import (
    LIMITS,
    MosquittoRelease,
    find_mosquitto,
    mosquitto_config,
)
from roost.site.state_dir import StateDir
from roost.supervisor.local_roost import DEFAULT_PROPLETS, build_process_specs
from ruamel.yaml import YAML

from specs.generate.metrics import counted_events, metrics
from tests.manager.world import make_world
from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[3]
GUIDES = ROOT / "docs" / "guides" / "operations"
MONITORING = ROOT / "deploy" / "monitoring"
FENCE = re.compile(r"(?P<before>[^\n]*)\n```(?:sh|ini)\n")
#: Blocks that are about a broker which boards reach.
OF_BOARDS = ("invite", "replace", "renew")


def guide(name: str) -> str:
    """Return the text of an operations guide."""
    return (GUIDES / f"{name}.md").read_text(encoding="utf-8")


def all_guides() -> str:
    """Return the guides that this module covers."""
    names = ("running", "monitoring", "broker", "backup", "upgrading", "sizing")
    return "\n".join(guide(name) for name in names)


def test_every_block_is_marked_as_run_or_explains_why_not() -> None:
    for fence in FENCE.finditer(all_guides()):
        assert re.fullmatch(r"<!-- (run: [a-z]+|not run: .+) -->", fence["before"]), fence[0]


def alert_expressions() -> str:
    rules = YAML(typ="safe").load(MONITORING / "alerts.yml")["groups"][0]["rules"]
    return " ".join(rule["expr"] for rule in rules)


def test_alert_rules_use_exported_metrics() -> None:
    expressions = alert_expressions()
    used = {name.removesuffix("_bucket") for name in re.findall(r"\broost_\w+", expressions)}
    assert used
    assert used <= {name for name, *_ in metrics()}
    outcomes = re.findall(r'outcome="(\w+)"', expressions)
    (about,) = (text for name, *_, text in metrics() if name == "roost_messages_total")
    assert all(outcome in about for outcome in outcomes)


def test_alerted_events_are_counted() -> None:
    """An alert on an uncounted event would never fire."""
    patterns = re.findall(r'event=~?"(.+?)"', alert_expressions())
    named = {event for pattern in patterns for event in pattern.split("|")}
    assert len(named) > 8
    assert "experiment.*" in counted_events()
    assert named <= {*counted_events(), *(f"experiment.{status}" for status in ExperimentStatus)}


def test_grafana_covers_all_metrics() -> None:
    drawn = set(re.findall(r"\broost_\w+", (MONITORING / "grafana.json").read_text()))
    assert {name.removesuffix("_bucket") for name in drawn} == {name for name, *_ in metrics()}


def test_prometheus_targets_match_the_service_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (job,) = YAML(typ="safe").load(MONITORING / "prometheus.yml")["scrape_configs"]
    targets = {each["labels"]["instance"]: each["targets"] for each in job["static_configs"]}
    (first,) = re.findall(r"ROOST_HTTP_PORT=(\d+) roost up", guide("monitoring"))
    monkeypatch.setenv("ROOST_HTTP_PORT", first)
    plan = BrokerLaunchPlan("external", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    proplets = [f"proplet-{n}" for n in range(1, DEFAULT_PROPLETS + 1)]
    services = build_process_specs(StateDir.at(tmp_path), plan, proplets, BindingLayers(tmp_path))
    found = {each.name: each.env.get("ROOST_HTTP_PORT") for each in services}
    found |= {"dashboard": str(int(found["proplet-1"] or 0) - 1)}  # it has no door here
    del found["readiness"]
    assert targets == {name: [f"127.0.0.1:{port}"] for name, port in found.items()}


def test_metrics_reference_matches_the_registered_metrics() -> None:
    found = Metrics()
    for module in (learning_metrics, proplet_metrics, gauge):
        found.register_gauges(module.GAUGES, module.LABEL, dict)
    printed = {family.name for family in found.registry.collect()}
    assert {name.removesuffix("_total") for name, *_ in metrics()} == printed


def test_documented_mosquitto_settings_match_the_generated_config(tmp_path: Path) -> None:
    table = guide("broker").split("### Mosquitto settings")[1].split("### Persistence")[0]
    rows = [row.split("|")[1] for row in table.splitlines() if row.startswith("| `")]
    named = [name for row in rows for name in re.findall(r"`([a-z_]+ [^`]+)`", row)]
    written = mosquitto_config(tmp_path, 1883, MosquittoRelease((2, 0, 21))).splitlines()
    own = {"use_username_as_clientid true"}
    assert set(named) - own <= set(written)
    assert {each for each in named if each.startswith("max_")} <= set(LIMITS)
    assert own <= set(named)


def test_manager_memory_per_proplet_is_within_the_documented_limit() -> None:
    world = make_world()
    card = {
        "labels": {"room": "attic", "kind": "pi"},
        "resources": {"cpus": 4, "memory_mb": 4096, "arch": "aarch64"},
        "runtimes": ["wasi-preview1", "wasmtime-46.0.1"],
        "protocols": {"task": 1},
        "mounts": ["train"],
    }
    world.presence("first", **card)  # what is made once is no cost of each
    gc.collect()  # empties Python's lists of free objects, which earlier tests have filled
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        for number in range(300):
            world.presence(f"board-{number:05d}", **card)
        world.notes.clear()
        world.sent.clear()
        world.retained.clear()  # the broker has these
        gc.collect()
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (after - before) / 300 < 3700


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A site with one service that has metrics; beside it the folder of a broker for boards.

    That one would listen at an address for documentation (RFC 5737): tests let nobody in.
    """
    if find_mosquitto() is None:
        pytest.skip("SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)")
    home = tmp_path_factory.mktemp("operating")
    state = StateDir.at(home / ".roost")
    setup = ["broker", "setup", "--listen", "192.0.2.7", "--state", home / "boards" / ".roost"]
    assert main([str(word) for word in setup]) == 0
    with up(state, "--proplets", 2, "--port", free_port()):
        instance = state.read_instance()
        assert instance is not None
        port = free_port()
        watched = {
            "ROOST_BROKER": instance.broker,
            "ROOST_PROPLET_ID": "watched",
            "ROOST_STATE_DIR": str(home / "watched"),
            "ROOST_HTTP_PORT": str(port),
        }
        command = [sys.executable, "-m", "roost.proplet"]
        with Process(command, env={**os.environ, **watched}, stderr=subprocess.PIPE) as process:
            assert process.stderr is not None
            for line in process.stderr:
                if b"broker.connected" in line:
                    break
            (home / "port").write_text(str(port))
            yield home
            process.terminate()
            process.stderr.read()


@pytest.mark.slow
@pytest.mark.system
def test_guide_commands_run_in_sequence(site: Path) -> None:
    running, monitoring, broker, backup = pages = (
        Page("../guides/operations/running.md"),
        Page("../guides/operations/monitoring.md"),
        Page("../guides/operations/broker.md"),
        Page("../guides/operations/backup.md"),
    )
    # A restore reports the site's stored options only if the backup has some.
    StateDir.at(site / ".roost").site_file.write_text('backups = "backups"\n')
    said = {
        name: _run(site, site / "boards" if name in OF_BOARDS else site, code)
        for page in pages
        for name, code in page.commands.items()
        if name != "background"  # test_site_file.py runs this block on a separate site.
    }
    assert "proplet-1" in said["look"]
    assert "roost_broker_connected 1.0" in monitoring.check("watch", said["watch"])
    monitoring.check("log", said["log"])
    assert "roost-join://" in running.check("invite", said["invite"])
    running.check("label", said["label"])
    running.check("drain", said["drain"])
    broker.check("renew", said["renew"])
    assert "attic" in said["replace"]
    assert "roost-join://" in said["replace"]
    backup.check("backup", said["backup"])
    backup.check("restore", said["restore"])
    assert (site / ".roost-restored" / "manager" / "state.sqlite").exists()


def _run(site: Path, folder: Path, code: str) -> str:
    """Run a block as printed, but for the port of the metrics and the place of the backup."""
    told: dict[str, Any] = {"9101": (site / "port").read_text(), "/backup/": f"{site}/"}
    for printed, here in told.items():
        code = code.replace(printed, here)
    programs = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    run = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", code],
        cwd=folder,
        env={**os.environ, "PATH": programs},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=4 * DEADLINE_S,
        check=False,
        text=True,
    )
    assert run.returncode == 0, f"{code}\n{run.stdout}"
    return run.stdout
