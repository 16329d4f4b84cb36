"""What cannot read the table of services agrees with it, and so do lists of members.

Each failure names the file and the line that is missing there.
"""

import configparser
import re
import tomllib
from collections.abc import Iterator
from typing import Any

import pytest
from roost.manager.core.bindings.topics import WorkloadTopics
from roost.site import acl
from roost.site.acl import mosquitto_acl
from roost.site.service_registry import SERVICES, ServiceDefinition, StartPolicy

from tests.deploy import compose, dockerfile

from .task_side import ROOT

pytestmark = pytest.mark.extra

CONTRACTS = ROOT / ".importlinter"


def toml(file: str) -> dict[str, Any]:
    """Read a file of the checkout."""
    return tomllib.loads((ROOT / file).read_text(encoding="utf-8"))


def missing_in_rules(service: ServiceDefinition, text: str) -> Iterator[str]:
    """Yield what the import rules lack."""
    rules = configparser.ConfigParser()
    rules.read_string(text)

    def words(contract: str, key: str) -> set[str]:
        section = f"importlinter:contract:{contract}" if contract else "importlinter"
        return set(re.split(r"[\s|]+", rules[section][key]))

    wanted = {
        "root_packages": ("", "root_packages"),
        "layers of contract members": ("members", "layers"),
        "forbidden_modules of contract chassis": ("chassis", "forbidden_modules"),
    }
    for place, where in wanted.items():
        if service.module not in words(*where):
            yield f".importlinter, {place}: add {service.module}"
    inside = [name.rpartition(":")[2] for name in rules.sections() if ":inside" in name]
    if not any(service.module in words(each, "containers") for each in inside):
        yield f".importlinter, a contract inside-…: give containers {service.module} and its layers"
    folder = ROOT / service.name / "src"
    has_core = (folder / service.module.replace(".", "/") / "core").is_dir()
    if has_core and f"{service.module}.core" not in words("pure", "source_modules"):
        yield f".importlinter, source_modules of contract pure: add {service.module}.core"


def missing_in_command(service: ServiceDefinition, member: dict[str, Any]) -> Iterator[str]:
    """Yield what the package of the command line lacks, which installs all services."""
    names = {re.split(r"[^a-z-]", line)[0] for line in member["project"]["dependencies"]}
    if service.package not in names:
        yield f'cli/pyproject.toml, dependencies: add "{service.package}"'
    if service.package not in member["tool"]["uv"]["sources"]:
        yield f"cli/pyproject.toml, sources: add {service.package} = {{ workspace = true }}"
    if service.package not in member["tool"]["deptry"]["per_rule_ignores"]["DEP002"]:
        yield f'cli/pyproject.toml, DEP002: add "{service.package}"'


def missing_in_compose(service: ServiceDefinition, file: dict[str, Any]) -> Iterator[str]:
    """Yield what compose.yaml and the image's folders lack."""
    folder, stage = f"/roost/{service.name}", dockerfile.read()["roost"]
    if not any(folder in words.split() for words in stage.all("RUN")):
        yield f"Dockerfile, install --directory: add {folder}"
    if service.name not in file["volumes"]:
        yield f"compose.yaml, volumes: add {service.name}:"
    volume = f"{service.name}:{folder}"
    if volume not in file["services"]["set-up"]["volumes"]:
        yield f"compose.yaml, volumes of set-up: add {volume}"
    container = file["services"].get(service.name)
    if container is None:
        yield f"compose.yaml, services: add {service.name}:"
        return
    container = {"build": compose.builds().get(container.get("image")), **container}
    wanted = {
        "command": ["python", "-m", service.module],
        "image": service.package,
        "build": {"context": ".", "args": {"PACKAGE": service.package}},
    }
    for key, value in wanted.items():
        if container.get(key) != value:
            yield f"compose.yaml, {service.name}: {key} must be {value}"
    if volume not in container["volumes"]:
        yield f"compose.yaml, volumes of {service.name}: add {volume}"


def missing_units(service: ServiceDefinition) -> Iterator[str]:
    """Yield the systemd unit that is not there, or runs something else."""
    file = ROOT / "deploy" / "systemd" / f"roost-{service.name}.service"
    line = f"ExecStart=/opt/roost/bin/python -m {service.module}"
    if not file.exists():
        yield f"deploy/systemd/{file.name}: write this unit, with {line}"
    elif line not in file.read_text(encoding="utf-8").splitlines():
        yield f"deploy/systemd/{file.name}: add {line}"


def missing_everywhere(service: ServiceDefinition) -> Iterator[str]:
    """Yield every line that an entry of the table still needs elsewhere."""
    yield from missing_in_rules(service, CONTRACTS.read_text(encoding="utf-8"))
    if not service.comes_with:
        yield from missing_in_command(service, toml("cli/pyproject.toml"))
    member = service.package.removeprefix("roost-")
    if member not in toml("pyproject.toml")["tool"]["uv"]["workspace"]["members"]:
        yield f'pyproject.toml, members: add "{member}"'
    if service.started is not StartPolicy.PER_DEVICE:
        yield from missing_in_compose(service, compose.read())
        yield from missing_units(service)


@pytest.mark.parametrize("service", SERVICES, ids=lambda service: service.name)
def test_a_service_is_registered_everywhere(service: ServiceDefinition) -> None:
    assert list(missing_everywhere(service)) == []


def test_unregistered_service_reports_every_file_to_update() -> None:
    told = list(missing_everywhere(ServiceDefinition("gateway", StartPolicy.ALWAYS)))
    assert len(told) == len(set(told))
    files = {line.partition(",")[0].partition(":")[0] for line in told}
    assert files == {
        ".importlinter", "pyproject.toml", "cli/pyproject.toml", "Dockerfile", "compose.yaml",
        "deploy/systemd/roost-gateway.service",
    }  # fmt: skip


def test_no_container_or_unit_runs_an_unknown_service() -> None:
    """An unregistered service would have no broker user and no permissions."""
    known = {each.module for each in SERVICES}
    commands = [" ".join(each["command"]) for each in compose.read()["services"].values()]
    units = (ROOT / "deploy" / "systemd").glob("*.service")
    texts = [*commands, *(file.read_text(encoding="utf-8") for file in units)]
    run = {
        found for text in texts for found in re.findall(r"python -m (roost\.\w+)(?![\w.])", text)
    }
    assert run
    assert run <= known


def test_every_member_is_in_every_list_of_the_workspace() -> None:
    workspace = toml("pyproject.toml")["tool"]
    rules = configparser.ConfigParser()
    rules.read_string(CONTRACTS.read_text(encoding="utf-8"))
    packages = set(rules["importlinter"]["root_packages"].split())
    locked = set(toml("uv.lock")["manifest"]["members"])
    told = []
    for member in workspace["uv"]["workspace"]["members"]:
        name = toml(f"{member}/pyproject.toml")["project"]["name"]
        if f"{member}/src" not in workspace["mypy"]["mypy_path"]:
            told.append(f'pyproject.toml, mypy_path: add "{member}/src"')
        if name not in workspace["uv"]["sources"]:
            told.append(f"pyproject.toml, sources: add {name} = {{ workspace = true }}")
        if name not in locked:
            told.append(f"uv.lock lacks {name}: run `uv lock`")
        source = ROOT / member / "src"
        if not any(".".join(f.parent.relative_to(source).parts) in packages
                   for f in source.rglob("__init__.py")):  # fmt: skip
            told.append(f".importlinter, root_packages: add the package of {member}")
    assert told == []


def test_service_with_operator_role_gets_operator_permissions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    workloads = WorkloadTopics(launches=("words/count",), destinations=("words/results",))
    service = ServiceDefinition("dashboard", StartPolicy.ALWAYS, roles=("operator",))
    monkeypatch.setattr(acl, "_OTHER_SERVICES", (service,))
    rules = mosquitto_acl(workloads)
    own = rules.partition("user dashboard\n")[2].partition("\n\n")[0].splitlines()
    assert {"topic write words/count", "topic read words/results", "topic write tasks/launch",
            "topic write blobs/dashboard/+/manifest"} <= set(own)  # fmt: skip
