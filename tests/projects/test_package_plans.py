"""Declared sources, and each device's plan. `engine` and `vision` stand for PyTorch's packages."""

import hashlib
import re
import subprocess
import sys
from contextlib import contextmanager
from unittest.mock import Mock, patch

import click
import pytest
from roost.client.errors import UsageError
from roost.client.projects.packing import Project, pack_project
from roost.projects.bundle import Bundle, read_bundle
from roost.proplet.runtimes.program.project_records import NO_PLAN, Approval, Decisions
from roost.site.device.project_approvals import DeviceProjects

from tests.projects.conftest import pack
from tests.projects.test_environments import evaluate
from tests.support.package_index import serve_index, write_files

pytestmark = pytest.mark.system
PYPROJECT = """\
project = {name = "study", version = "1", dependencies = ["alpha", "roost"], OPTIONAL}
dependency-groups.dev = ["mine"]
[tool.uv]
sources = {lab = {index = "own", extra = "cpu"}, mine.path = "../mine", roost.path = "../roost"}
index = [{name = "own", url = "URL", explicit = true}]
constraint-dependencies = ["alpha<2"]
""".replace("OPTIONAL", 'optional-dependencies.cpu = ["lab"]')


@pytest.fixture
def other(tmp_path):
    with serve_index(tmp_path / "other") as served:
        yield served


def create_environment(folder, **versions):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    for name, version in versions.items():
        files = {
            f"{name}.py": "VERSION = 'own'",
            f"{name}-1.dist-info/METADATA": f"Name: {name}\nVersion: {version}",
        }
        write_files(next(folder.glob("lib/*/site-packages")), files)
    return "--python", folder, "--add-missing"


def versions(device, digest, *names):
    return evaluate(device, digest, f"for n in {names}: print(__import__(n).VERSION)").split()


@pytest.mark.parametrize(
    "files",
    [
        {"pyproject.toml": PYPROJECT + "[tool.roost]\nextras = ['cpu']"},
        {"requirements.txt": "--extra-index-url URL\n-c limits\nalpha\nlab", "limits": "alpha<2"},
    ],
)
def test_private_package_is_never_replaced_by_its_namesake(roost, device, index, other, files):
    """PROJ-026, PROJ-025."""
    for release in (("alpha", "1.0"), ("alpha", "2.0"), ("lab", "1.0")):
        index.add(*release)
    other.add("lab", files={"lab.py": "VERSION = 'private'"})
    pack(device.root / "study", {"requirements.txt": "alpha\nlab"})  # The lock has the namesake.
    digest = device.send({name: text.replace("URL", other.url) for name, text in files.items()})
    other.requests.clear()
    assert "author's files of lab==1.0" in roost("program", "approve", digest).err
    assert other.requests == []
    assert roost("program", "approve", digest, "--index", index.url, "--index", other.url).code == 1
    roost("program", "review", digest, "--index", other.url, "--index", index.url)
    assert roost("program", "approve").code == 0
    assert versions(device, digest, "alpha", "lab") == ["1.0", "private"]


def test_newer_namesake_of_a_default_index_package_is_refused(roost, device, index, other):
    index.add("lab", "9.0")
    other.add("lab")
    digest = device.send({"requirements.txt": f"-i {other.url}\nlab"})
    assert "offers lab 9.0, but not the author's" in roost("program", "approve", digest).err


def test_owners_build_is_used_and_never_hidden(roost, device, index, other):
    """PROJ-021."""
    for version in ("1.0", "2.0"):
        index.add("engine", version)
        index.add("alpha", version)
        index.add("vision", version, [f"engine=={version}"])
    for version in ("2.0+cpu", "3.0+cpu"):
        other.add("engine", version)
    digest = device.send({"requirements.txt": "engine"})
    assert (
        "installs engine==2.0+cpu" in roost("program", "approve", digest, "--index", other.url).err
    )
    own = create_environment(device.root / "my env", engine="1.0+cu126", alpha="1.0")
    digest = device.send({"requirements.txt": "engine\nvision\nalpha>=2"})
    review = roost("program", "review", *own, "--index", index.url).out
    for text in ("uses your engine 1.0+cu126", "the author's 2.0", "instead of your 1.0"):
        assert text in review
    assert roost("program", "approve").code == 0
    assert versions(device, digest, "engine", "vision", "alpha") == ["own", "1.0", "2.0"]
    digest = device.send({"requirements.txt": "engine\n-c limits", "limits": "engine>=2"})
    assert "cannot use your engine 1.0+cu126" in roost("program", "approve", digest).err


def test_device_installs_the_substitute_that_the_review_showed(roost, device, index):
    """PROJ-024."""
    index.add("alpha", tag="cp313-cp313-win_amd64")
    limits = "alpha<4; os_name == 'posix' or os_name == 'nt'\nunused<1"
    digest = device.send({"requirements.txt": "alpha\n-c limits", "limits": limits})
    index.add("alpha", "2.0")
    index.add("alpha", "4.0")
    assert "+installs alpha==2.0" in roost("program", "review").out
    index.add("alpha", "3.0")
    assert roost("program", "approve").code == 0
    assert device.state(device.send({})) == "ready"
    assert versions(device, digest, "alpha") == ["2.0"]


def test_changed_environment_needs_another_review(roost, device, index):
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    roost("program", "review", *create_environment(device.root / "env", alpha="1.0"))
    next(device.root.glob("env/lib/*/*/*.dist-info")).rename(device.root / "removed")
    assert "again to install alpha" in roost("program", "approve").err
    roost("program", "review", digest)
    assert roost("program", "approve").code == 0


def test_requirements_of_a_newer_python_are_pinned(tmp_path, index):
    metadata = "Metadata-Version: 2.1\nName: alpha\nVersion: 1.0\nRequires-Python: >=3.13\n"
    index.add("alpha", files={"alpha-1.0.dist-info/METADATA": metadata})
    pack(tmp_path / "study", {"requirements.txt": "alpha==1.0"})
    assert "alpha==1.0" in (tmp_path / "study/roost.lock").read_text()


def test_owner_supplies_only_the_package_without_a_wheel(roost, device, index):
    index.add("alpha", requires=["legacy"])
    index.add("unrelated")
    index.add_archive("legacy", "legacy-1.0.zip", {"legacy-1.0/setup.py": ""})
    digest = device.send({"requirements.txt": "alpha\nunrelated"})
    assert "legacy has no wheel" in roost("program", "review").out
    own = create_environment(device.root / "env", legacy="1.0")
    assert "review did not show" in roost("program", "approve", *own).err
    assert roost("program", "approve").code == 0
    assert versions(device, digest, "alpha", "legacy") == ["1.0", "own"]

    bundle = read_bundle(device.store.bundle_file(digest), digest)
    unpinned = bundle.manifest.model_copy(
        update={"pins": (), "requirements": ("alpha", "unrelated")}
    )
    released = hashlib.sha256(Bundle(unpinned, bundle.files).encode()).hexdigest()
    project = Project(device.root / "study")
    assert pack_project(project, [], print, installed=[released]).digest == released


def test_owner_builds_a_wheel_once_with_the_printed_command(roost, device, index, other):
    """PROJ-027."""
    index.add("alpha", requires=["legacy<2"])
    index.add("beta")
    other.add("legacy", requires=["beta"])
    wheel, marker = next(other.folder.glob("*/*.whl")), device.root / "has run"
    files = {
        "legacy/pyproject.toml": "[build-system]\nrequires = []\nbuild-backend = 'own'\n"
        "backend-path = ['.']",
        "legacy/own.py": f"import shutil\nopen('{marker}', 'w').close()\n"
        f"def build_wheel(to, *_, **__): return shutil.copy('{wheel}', to).split('/')[-1]",
    }
    for version in ("1.0", "2.0"):
        index.add_archive("legacy", f"legacy-{version}.zip", files)
    digest = device.send({"requirements.txt": "alpha"})
    assert "--build legacy" in roost("program", "approve", digest).err
    assert roost("program", "review", digest, "--build", ":all:").code == 2
    (command,) = re.findall("`roost (.*?)`", roost("program", "review", digest).err)
    assert not marker.exists()
    assert re.search("installs legacy==1.0 .* wheel folder", roost(*command.split()).out)
    marker.unlink()
    assert roost("program", "approve").code == 0
    assert versions(device, digest, "legacy", "beta") == ["1.0", "1.0"]
    index.add("gamma", requires=["legacy"])
    assert roost("program", "approve", device.send({"requirements.txt": "gamma"})).code == 0
    assert not marker.exists()


def test_other_options_than_the_reviews_show_their_plan_first(roost, device, index, monkeypatch):
    """PROJ-024."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    roost("program", "review", *create_environment(device.root / "env", alpha="1.0"))
    with monkeypatch.context() as terminal:
        terminal.setattr("roost.cli.commands.programs.program_review.sys", Mock())
        terminal.setattr(click, "confirm", Mock(side_effect=click.Abort))
        assert "installs alpha==1.0" in roost("program", "approve", "--python", "none").err
    assert device.state(digest) == "pending"
    assert "installs alpha==1.0" in roost("program", "approve", "--python", "none").err
    assert versions(device, digest, "alpha") == ["1.0"]


def test_unseen_plan_needs_a_review_without_a_terminal(roost, device, index):
    """PROJ-024."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    roost("program", "review", *create_environment(device.root / "env", alpha="1.0"))
    refused = roost("program", "approve", "--python", "none")
    assert (refused.code, device.state(digest)) == (2, "pending")
    (command,) = re.findall("`roost (.*?)`", refused.err)
    assert "installs alpha==1.0" in roost(*command.split()).out
    assert roost("program", "approve").code == 0
    assert versions(device, digest, "alpha") == ["1.0"]


@contextmanager
def stopped():
    """Let commands find the proplet stopped."""
    with patch.object(DeviceProjects, "await_version", return_value=None):
        yield


def test_stopped_proplet_gets_no_approval_for_new_packages(roost, device, index):
    """PROJ-024."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    with stopped():
        roost("program", "review")
        assert "Roost is stopped there. Start it" in roost("program", "approve").err
    assert device.state(digest) == "pending"  # It has planned by now, but nobody saw the plan.
    assert "review did not show" in roost("program", "approve").err
    assert roost("program", "approve").code == 0
    edited = device.send({"main.py": ""})
    with stopped():
        assert "will be installed" in roost("program", "approve", edited).out
    assert device.state(edited) == "ready"


def test_plan_from_after_the_approval_is_not_installed(roost, device, index):
    """PROJ-024."""
    index.add("alpha", tag="cp313-cp313-win_amd64")
    digest = device.send({"requirements.txt": "alpha"})
    index.add("alpha", "2.0")
    roost("program", "review")
    index.add("alpha", "3.0")
    with stopped():
        roost("program", "review")
        assert "installs alpha==2.0" in roost("program", "approve").err
    assert device.state(digest) == "failed"


@pytest.mark.parametrize(("plan", "expected"), [(NO_PLAN, "failed"), (None, "ready")])
def test_only_a_released_approval_without_a_plan_accepts_any(device, index, plan, expected):
    """PROJ-024."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    decisions = Decisions(approved={digest: Approval(at=1, plan=plan)})
    device.store.decisions_file.write_text(decisions.model_dump_json(exclude_defaults=True))
    assert device.state(digest) == expected


def test_later_review_does_not_widen_an_approval(roost, device, index):
    """PROJ-024."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    roost("program", "approve", digest, *create_environment(device.root / "env", alpha="1.0"))
    roost("program", "review", digest, "--python", "none")
    next(device.root.glob("env/lib/*/*/*.dist-info")).rename(device.root / "removed")
    assert device.state(device.send({})) == "failed"


def test_older_version_is_listed_as_superseded(roost, device):
    older = device.send({})
    notes = roost("program", "approve", device.send({"main.py": ""})).err
    assert "awaiting" not in notes
    assert re.search(f"Superseded.* study {older[:12]}", notes)


def test_overrides_and_other_tools_sources_are_refused_only_if_they_matter(tmp_path, index, other):
    """PROJ-005."""

    def lock(setting):
        pack(tmp_path / "study", {"requirements.txt": "alpha", "pyproject.toml": f"tool.{setting}"})
        return re.findall(r"\w+==\S+", (tmp_path / "study/roost.lock").read_text())

    index.add("alpha", requires=["beta<3"])
    for version in ("1.0", "2.0", "3.0"):
        index.add("beta", version)
    assert lock("uv.override-dependencies = ['unused<1']") == ["alpha==1.0", "beta==2.0"]
    assert "beta==1.0" in lock("uv.override-dependencies = ['beta<2']")
    with pytest.raises(UsageError, match=r"cannot apply uv's `override.* differ: beta"):
        lock("uv.override-dependencies = ['beta==3.0']")
    other.add("beta")  # as a mirror would
    assert lock(f"pdm.source = [{{url = '{other.url}'}}]") == ["alpha==1.0", "beta==1.0"]
    other.add("beta", files={"beta.py": "private"})
    assert lock(f"poetry.source = [{{name = 'a', url = '{other.url}', priority = 'explicit'}}]")
    with pytest.raises(UsageError, match=r"uv does not read.* differ: beta"):
        lock(f"poetry.source = [{{url = '{other.url}'}}]")


def test_omitted_extras_are_named(tmp_path):
    files = {"main.py": "", "pyproject.toml": "project.optional-dependencies.cpu = ['engine']"}
    notes = []
    pack_project(Project(write_files(tmp_path, files)), [], notes.append)
    assert any('extras = ["cpu"]' in note for note in notes)
