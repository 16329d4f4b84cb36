"""The commands of a device owner start with only the dependencies of `roost-board`."""

import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement
from roost.chassis.server_imports import explain_missing_package
from roost.cli.app import main

from tests.support.uv import ROOT

#: `tests/system/install/test_install.py` runs their subcommands from the installed package.
OWNER_COMMANDS = (
    "doctor",
    "data",
    "program",
    "device",
    "guest",
    "work",
    "image",
    "stats",
    "status",
    "device notify",
    "model list",
    "model pull",
)
#: The other commands that must keep starting there.
OTHER_COMMANDS = (
    "examples", "up", "workload", "kafka", "phone", "top", "energy", "record", "user",
    "audit", "broker", "backup", "restore", "broker clean", "proplet", "site", "device show",
    "device remove", "device update", "device leave", "device phone list", "site move",
    "device page", "site log-level",
)  # fmt: skip

HIDE_PACKAGES = """
import sys
from importlib.metadata import packages_distributions

missing, commands = sys.argv[1].split(), sys.argv[2:]
for module, names in packages_distributions().items():
    if any(name.lower() in missing for name in names):
        sys.modules[module] = None
"""
SCRIPT = f"""{HIDE_PACKAGES}
from roost.cli.app import main

print("failed:", *(name for name in commands if main([*name.split(), "--help"])))
"""
IMPORT_MODULES = f"""{HIDE_PACKAGES}
for name in commands:
    try:
        __import__(name)
    except SystemExit as error:
        print(name, error)
"""


def dependencies(folder: str) -> set[str]:
    """Return the names of the packages that the project in `folder` depends on."""
    project = tomllib.loads((ROOT / folder / "pyproject.toml").read_text())["project"]
    return {Requirement(line).name for line in project["dependencies"]}


@pytest.mark.system
def test_owner_commands_import_no_server_dependency() -> None:
    """`roost model export` needs NumPy, which shows that the packages are really hidden."""
    missing = " ".join(dependencies(".") - dependencies("deploy/board"))
    argv = [sys.executable, "-c", SCRIPT, missing, *OWNER_COMMANDS, *OTHER_COMMANDS, "model export"]
    result = subprocess.run(argv, capture_output=True, text=True, check=True)
    assert result.stdout.splitlines()[-1] == "failed: model export", result.stderr


@pytest.mark.system
@pytest.mark.parametrize(
    ("word", "hint"), [("stauts", "No such command"), ("certify", "roost device certify")]
)
def test_an_unknown_command_is_reported_without_the_server_dependencies(word, hint) -> None:
    missing = " ".join(dependencies(".") - dependencies("deploy/board"))
    argv = [sys.executable, "-c", SCRIPT, missing, word]
    result = subprocess.run(argv, capture_output=True, text=True, check=True)
    assert hint in result.stderr


@pytest.mark.system
def test_services_start_as_in_0_2_0_or_name_the_full_package() -> None:
    """`roost site move` reads the settings of every service."""
    missing = " ".join(dependencies(".") - dependencies("deploy/board"))
    working = ["manager.__main__", "sum_server.__main__", "site.join_server", "cli.readiness",
               "coordinator.settings", "stats.regressions.formulas"]  # fmt: skip
    others = [
        f"{name}.__main__" for name in ("coordinator", "model_server", "dashboard", "ios_bridge")
    ]
    modules = [f"roost.{name}" for name in working + others]
    argv = [sys.executable, "-c", IMPORT_MODULES, missing, *modules]
    lines = subprocess.check_output(argv, text=True).splitlines()
    assert [line.split()[0] for line in lines] == modules[len(working) :]
    assert all('pip install "roost @ git+URL"' in line for line in lines)


@pytest.mark.system
def test_the_owner_extra_suffices_for_the_page_and_for_models() -> None:
    board = tomllib.loads((ROOT / "deploy/board/pyproject.toml").read_text())["project"]
    root = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extra = board["optional-dependencies"]["owner"]
    assert set(extra) <= {*root["dependencies"], *root["optional-dependencies"]["alerts"]}
    names = {Requirement(line).name for line in extra}
    for name in names - {"apprise"}:
        assert '"roost-board[owner] @ ' in explain_missing_package(name)
    missing = " ".join(dependencies(".") - dependencies("deploy/board") - names - {"h11"})
    modules = [f"roost.cli.{name}" for name in ("owner_page.views", "owner_page.server")]
    argv = [
        sys.executable,
        "-c",
        IMPORT_MODULES,
        missing,
        *modules,
        "roost.cli.commands.models.model",
    ]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, ""), result.stderr


def test_up_without_server_dependencies_names_the_fix_before_starting(capsys, monkeypatch):
    monkeypatch.setitem(sys.modules, "fastapi", None)
    monkeypatch.setattr("roost.cli.commands.up.LocalRoost", None)
    assert main(["up"]) == 1
    assert 'pip install "roost @ git+URL"' in capsys.readouterr().err


@pytest.mark.system
def test_a_device_can_fetch_a_dictionary_without_server_dependencies() -> None:
    """`roost data import --dictionary` imports this module only when it runs."""
    missing = " ".join(dependencies(".") - dependencies("deploy/board"))
    argv = [sys.executable, "-c", IMPORT_MODULES, missing, "roost.client.tabular.dictionaries"]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, ""), result.stderr
