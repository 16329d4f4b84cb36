"""Proof 2: the import contracts hold, and each of them breaks when something is planted.

``.importlinter`` states them: the task side forbids the learning side, services are independent,
``__main__`` > adapters > ports > core, and cores know no clock, I/O, randomness or log.
"""

import ast
import configparser
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from .task_side import ROOT

CONTRACTS = ROOT / ".importlinter"
WORKSPACE = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["uv"]["workspace"]
SOURCES: tuple[str, ...] = tuple(WORKSPACE["members"])
IMPURE = frozenset({"open", "print", "input", "breakpoint", "exec", "eval", "__import__"})
PLANTED = [
    ("task-side", "manager/core/task/model.py", "import numpy"),
    ("task-side", "proplet/adapters/output_publisher.py", "import roost.protocol.round.topics"),
    ("task-side", "chassis/effects.py", "import safetensors"),
    ("members", "chassis/effects.py", "import roost.agent.task"),
    ("pure", "agent/lifecycle.py", "import time"),
    ("members", "coordinator/adapters/message_decoding.py", "import roost.manager.settings"),
    ("members", "manager/__main__.py", "import roost.proplet.settings"),
    ("task-side", "protocol/phone/topics.py", "import roost.protocol.round.topics"),
    ("members", "wire/ids.py", "import roost.chassis.effects"),
    (
        "sdk",
        "client/requests/preflight.py",
        "import roost.coordinator.core.aggregation.strategy_loader",
    ),
    ("models", "modeling/onnx_writer.py", "import roost.client.errors"),
    ("train", "train/weights/model_files.py", "import roost.wire.ids"),
    ("chassis", "chassis/service.py", "import roost.model_server.settings"),
    ("inside", "coordinator/core/states.py", "import roost.coordinator.adapters.update_spool"),
    ("inside", "model_server/ports.py", "import roost.model_server.adapters.model_files"),
    ("inside-manager", "manager/core/task/model.py", "import roost.manager.ports"),
    ("inside-manager", "manager/bindings.py", "import roost.manager.adapters.message_decoding"),
    ("inside-proplet", "proplet/core/states.py", "import roost.proplet.guest.run"),
    ("inside-proplet", "proplet/settings.py", "import roost.proplet.adapters.message_decoding"),
    (
        "inside-dashboard",
        "dashboard/core/response_builders.py",
        "import roost.dashboard.adapters.live_read_model",
    ),
    ("inside-bridge", "ios_bridge/errors.py", "import roost.ios_bridge.core.states"),
    (
        "inside-simulator",
        "ios_bridge/simulator/ports.py",
        "import roost.ios_bridge.simulator.executor",
    ),
    ("groups-cli", "cli/device/outdated_command.py", "import roost.cli.top_screen"),
    ("members", "supervisor/background.py", "import roost.cli.output"),
    ("groups-client", "client/mqtt/reachability.py", "import roost.client.state.queries"),
    ("groups-tables", "tables/parsing/dates.py", "import roost.tables.files.layout_detection"),
    ("groups-site", "site/history/schema.py", "import roost.site.backup.rotation"),
    ("groups-chassis", "chassis/mqtt/tls.py", "import roost.chassis.storage.store"),
    (
        "groups-coordinator",
        "coordinator/core/model/ownership.py",
        "import roost.coordinator.core.round.context",
    ),
    (
        "groups-manager",
        "manager/core/task/transitions.py",
        "import roost.manager.core.fleet.alerts",
    ),
    (
        "groups-proplet",
        "proplet/adapters/data/mounts.py",
        "import roost.proplet.adapters.images.cache",
    ),
    ("worker", "proplet/worker/entry.py", "import roost.wire.ids"),
    ("updater", "updater/launch.py", "import roost.wire.ids"),
    ("idle", "proplet/idle/__main__.py", "import roost.wire.ids"),
    ("pure", "manager/core/task/effects.py", "import time"),
    ("pure", "manager/core/task/effects.py", "import random"),
    ("pure", "coordinator/core/round/state_machine.py", "import logging"),
    ("pure", "coordinator/core/round/state_machine.py", "import roost.chassis.logs"),
    ("pure", "model_server/core/handle.py", "import pathlib"),
    ("pure", "proplet/core/handle.py", "import os"),
    ("pure", "ios_bridge/core/handle.py", "import time"),
    ("pure", "ios_bridge/simulator/core/hardware_model.py", "import random"),
    ("task-side", "ios_bridge/core/states.py", "import roost.coordinator.core.round.state_machine"),
    ("pure", "protocol/phone/readiness_policy.py", "import time"),
    ("pure", "protocol/round/formats/update.py", "import datetime"),
]
"""What a contract forbids: the contract, a file below ``roost/``, and a line for its end."""
STRANGER = "model_server/helpers.py"
"""A module to which no layer was given."""


@pytest.fixture(scope="module")
def copy(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a copy of all sources, to plant things in."""
    root = tmp_path_factory.mktemp("sources")
    shutil.copy(CONTRACTS, root)
    for member in SOURCES:
        shutil.copytree(
            ROOT / member / "src", root / member / "src",
            ignore=shutil.ignore_patterns("__pycache__", "*.wasm", "*.npz", "*.gz"),
        )  # fmt: skip
    return root


def lint(root: Path) -> "subprocess.CompletedProcess[str]":
    """Run import-linter over the sources below ``root`` and return how it ended."""
    folders = [str(root / member / "src") for member in SOURCES]
    code = (
        # Before site-packages: what lies below root must be what is linted.
        f"import sys; sys.path[:0] = {folders!r}; "
        "from importlinter.cli import lint_imports_command; lint_imports_command()"
    )
    # Without PYTHONPATH: import-linter needs rich, which it hides (tests/conftest.py).
    command = [sys.executable, "-E", "-c", code, "--no-cache"]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)


def source(root: Path, file: str) -> Path:
    """Return where a file below ``roost/`` lies."""
    (place,) = (
        folder / "src" / "roost" / file
        for folder in (root / member for member in SOURCES)
        if (folder / "src" / "roost" / Path(file).parent).is_dir()
    )
    return place


@pytest.fixture(scope="module")
def broken(copy: Path) -> str:
    """Plant everything at once and return what import-linter says."""
    clean = lint(copy)
    assert clean.returncode == 0, clean.stdout + clean.stderr
    for _, file, text in PLANTED:
        place = source(copy, file)
        place.write_text(f"{place.read_text()}\n{text}\n")
    source(copy, STRANGER).write_text("X = 1\n")
    ended = lint(copy)
    assert ended.returncode == 1, ended.stdout + ended.stderr
    return ended.stdout


def test_import_contracts_hold() -> None:
    ended = lint(ROOT)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "0 broken" in ended.stdout


@pytest.mark.parametrize(("contract", "file", "text"), PLANTED)
def test_injected_forbidden_import_breaks_its_contract(
    contract: str, file: str, text: str, broken: str
) -> None:
    config = configparser.ConfigParser()
    config.read(CONTRACTS)
    name = config[f"importlinter:contract:{contract}"]["name"]
    assert f"{name} BROKEN" in broken
    (details,) = broken.split(f"\n{name}\n---")[1:]
    details = re.split(r"\n.*\n-{10,}\n", details.split("\n", 1)[1])[0]
    importer = "roost." + file.removesuffix(".py").replace("/", ".")
    found = " ".join(details.split())  # the linter breaks long lines
    assert f"{importer} -> {text.removeprefix('import ')} (l." in found


def test_injected_import_cycle_is_detected(broken: str) -> None:
    """Each injected import of a higher layer also closes a cycle."""
    assert "No package has an import cycle BROKEN" in broken


def test_module_without_a_layer_is_reported(broken: str) -> None:
    assert "roost.model_server.helpers" in broken


def test_every_contract_has_an_injected_violation() -> None:
    config = configparser.ConfigParser()
    config.read(CONTRACTS)
    stated = {name.rpartition(":")[2] for name in config.sections() if ":contract:" in name}
    assert stated == {"acyclic", *(contract for contract, _, _ in PLANTED)}


def impure_calls(source: str) -> Iterator[str]:
    """Yield built-in functions that do I/O or run code, where a source calls them."""
    for node in ast.walk(ast.parse(source)):
        called = node.func if isinstance(node, ast.Call) else None
        if isinstance(called, ast.Name) and called.id in IMPURE:
            yield f"line {called.lineno}: {called.id}()"


def core_files() -> list[Path]:
    """Return the sources of all cores and protocols."""
    patterns = ("*/src/roost/*/core", "libs/*/src/roost/wire", "libs/*/src/roost/protocol")
    return sorted(path for pattern in patterns for path in ROOT.glob(f"{pattern}/**/*.py"))


def test_core_and_protocol_modules_call_no_io_builtins() -> None:
    """Built-ins need no import, so import contracts cannot catch them."""
    files = core_files()
    assert {path.relative_to(ROOT).as_posix().partition("/src/")[0] for path in files} == {
        "manager", "proplet", "coordinator", "model-server", "ios-bridge", "dashboard",
        "libs/protocol", "libs/round-protocol", "sum-server",
    }  # fmt: skip
    found = {str(path): calls for path in files if (calls := list(impure_calls(path.read_text())))}
    assert found == {}


def test_injected_io_call_is_detected() -> None:
    assert list(impure_calls("def f():\n    return open('x').read()\n")) == ["line 2: open()"]
