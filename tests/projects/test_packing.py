"""Selecting a project's files, finding its entry point, and pinning its dependencies."""

import os
import shutil
import tomllib
from pathlib import Path

import pytest
from roost.client.errors import UsageError
from roost.client.projects.folder import read_project
from roost.client.projects.lock_file import lock_dependencies
from roost.client.projects.requirements import TRAIN_REQUIREMENTS, Declaration, read_requirements
from roost.projects.dependencies import Dependencies
from roost.projects.errors import ProjectError

from tests.projects.conftest import pack
from tests.support.package_index import PackageIndex, write_files

TRAINS = "import roost.train as fl\n"


def test_data_secrets_and_ignored_files_are_left_out(tmp_path: Path) -> None:
    """PROJ-002."""
    packed = [
        "main.py",
        "data/loader.py",
        "conf/data/a.yaml",
        "größe.py",
        "sub/keep.py",
        "words.txt",
    ]
    left_out = {
        "patients.csv": "data", "patients.json": "data", "data/rows.yaml": "data",
        ".env": "secret", "db_credentials.yaml": "secret", "secrets.py": "secret",
        "old.py": "in .gitignore", "sub/x.py": "in .gitignore", "main.pyc": "compiled code",
    }  # fmt: skip
    write_files(tmp_path, {".git/HEAD": "", ".gitignore": "\ufeffold.py\r\n"})
    folder = write_files(
        tmp_path / "my study",
        dict.fromkeys([*packed, *left_out, "venv/pyvenv.cfg", "venv/a.py", "uv.toml"], "")
        | {
            "sub/.gitignore": "*.py\n!keep.py",
            "tls.yaml": "-----BEGIN EC PRIVATE KEY-----",
            "pyproject.toml": '[tool.roost]\ninclude = ["words.txt", ".env", "*.pyc"]',
        },
    )
    (folder / "link.py").symlink_to(tmp_path / ".gitignore")
    project = read_project(folder)
    assert (project.name, set(project.files)) == ("my-study", {*packed, "pyproject.toml"})
    others = {"link.py": "symbolic link", "venv/": "virtual environment", "tls.yaml": "secret"}
    assert project.left_out == left_out | others
    assert all(name in "".join(project.describe()) for name in (*packed, *left_out))


@pytest.mark.parametrize(
    ("files", "entry"),
    [
        (
            {"report.py": "import util", "util.py": "", "tests/test_a.py": "import report"},
            "report.py",
        ),
        ({"fit.py": TRAINS, "main.py": "", "plot.py": ""}, "fit.py"),
        ({"main.py": "from train import fit", "train.py": TRAINS}, "main.py"),
        ({"train.py": TRAINS, "evaluate.py": "import train"}, "train.py"),
        ({"train.py": TRAINS, "other.py": TRAINS}, "train.py"),
        ({"main.py": "", "b.py": "", "pyproject.toml": "tool.roost.entry = './b.py'"}, "b.py"),
    ],
)
def test_entry_point(tmp_path: Path, files: dict[str, str], entry: str) -> None:
    assert read_project(write_files(tmp_path, {"requirements.txt": "", **files})).entry == entry


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"train.py": ""}, "cannot choose the entry point"),
        ({"main.py": "\nkey = 'hf_" + "a" * 34 + "'"}, "main.py:2 contains"),
        ({"pyproject.toml": "tool.roost.index = 'x'"}, r"\[tool.roost\]: field 'index'"),
        *(
            ({"requirements.txt": "mine", "pyproject.toml": f"tool.{setting}"}, message)
            for setting, message in {
                "uv.sources.mine = {path = '..'}": "takes mine from a path",
                "uv.sources.mine = {index = 'own'}": "source of mine only if",
                "poetry.dependencies.Mine = {path = '..'}": "takes Mine from a path",
                "poetry.source = [{url = 'file:///own'}]": "uv does not read",
                "roost.extras = ['cpu']": "unknown extra 'cpu'",
            }.items()
        ),
        ({"requirements.txt": "--no-binary a"}, "installer option --no-binary"),
        ({"requirements.txt": "a @ file:///a.whl"}, "not from a URL"),
        ({"requirements.txt": "a --no-binary a"}, "cannot require"),
        ({"requirements.txt": "Roost_Client"}, "never installed from an index"),
        ({"requirements.txt": "-r missing.txt"}, "missing.txt"),
        ({"requirements.txt": "torch==2.9.0+cpu"}, "write torch==2.9.0 instead"),
        ({"requirements.txt": "absent"}, "absent"),
    ],
)
@pytest.mark.usefixtures("index")
def test_invalid_project_is_explained(tmp_path: Path, files: dict[str, str], message: str) -> None:
    """PROJ-004."""
    with pytest.raises(UsageError, match=message):
        pack(tmp_path / "study", files)


def test_folder_with_only_setup_py_names_the_file_to_add(tmp_path: Path) -> None:
    write_files(tmp_path, {"setup.py": "setup(install_requires=['alpha'])", "report.py": ""})
    with pytest.raises(
        UsageError, match=r"setup\.py: create .*requirements\.txt .*install_requires"
    ):
        read_project(tmp_path)
    project = read_project(write_files(tmp_path, {"requirements.txt": "alpha"}))
    assert (project.entry, read_requirements(project).dependencies.encode()) == (
        "report.py",
        ("alpha",),
    )


def test_requirements_as_people_save_them(tmp_path: Path) -> None:
    text = (
        "b >= 1 \\\r\n --hash=sha256:00 # why\r\n-r more.txt\r\nroost @ file:///roost\r\n-e .\r\n"
    )
    files = {
        "requirements.txt": text.encode("utf-16"),
        "more.txt": "\ufeffa\n-r more.txt",
        "a.py": "",
    }
    declared = read_requirements(read_project(write_files(tmp_path, files)))
    assert declared.dependencies.encode() == ("a", "b>=1")


def test_train_requirements_match_the_library() -> None:
    settings = tomllib.loads((Path(__file__).parents[2] / "train/pyproject.toml").read_text())
    assert tuple(settings["project"]["dependencies"]) == TRAIN_REQUIREMENTS


def test_digest_survives_copying_and_new_releases(tmp_path: Path, index: PackageIndex) -> None:
    """PROJ-001, PROJ-005."""
    index.add("alpha", requires=["roost"])
    index.add("beta")
    first = pack(tmp_path / "study", {"requirements.txt": "alpha"})
    assert not [path for path in index.requests if "roost" in path]
    index.add("alpha", "2.0")
    index.requests.clear()
    copy = shutil.copytree(tmp_path / "study", tmp_path / "elsewhere/study")
    os.utime(copy / "main.py", (0, 0))
    assert (pack(copy, {}).digest, index.requests) == (first.digest, [])
    second = pack(copy, {"requirements.txt": "alpha\nbeta"})
    assert "alpha==1.0" in (copy / "roost.lock").read_text()
    (copy / "roost.lock").unlink()
    assert pack(copy, {}).digest != second.digest


def test_source_distribution_is_never_built(tmp_path: Path, index: PackageIndex) -> None:
    index.add_archive("alpha", "alpha-1.0.zip", {"alpha-1.0/setup.py": ""})
    with pytest.raises(UsageError, match=r"alpha.*wheels"):
        pack(tmp_path / "study", {"requirements.txt": "alpha"})
    assert set(index.requests) == {"/alpha/"}


def test_used_package_without_a_wheel_is_left_to_the_owners(tmp_path, index) -> None:
    """PROJ-005."""
    index.add("alpha", requires=["legacy"])
    index.add_archive("legacy", "legacy-1.0.zip", {"legacy-1.0/setup.py": ""})
    folder, notes = (
        write_files(tmp_path / "s", {"uv.lock": 'name = "alpha"\nversion = "1.0"\n'}),
        [],
    )
    assert lock_dependencies(
        folder, Declaration(Dependencies(("alpha",))), "", notes.append
    ).source_only == ("legacy",)
    assert "legacy" in notes[-1]
    assert "review --build legacy" in notes[-1]


@pytest.mark.parametrize(
    ("requirements", "message"),
    [
        (("alpha==1.0",), "require the version that you use"),
        (("numpy==1.15.1", "numpy>=1.26"), "Roost itself requires numpy>=1.26"),
    ],
)
def test_obsolete_pin_is_refused_before_any_owner_is_asked(tmp_path, index, requirements, message):
    """PROJ-005."""
    index.add("alpha", "2.0")
    index.add_archive("alpha", "alpha-1.0.zip", {"alpha-1.0/setup.py": ""})
    folder = write_files(tmp_path / "study", {"uv.lock": 'name = "alpha"\nversion = "2.0"\n'})
    with pytest.raises(ProjectError, match=message):
        lock_dependencies(folder, Declaration(Dependencies(requirements)), "", print)


def test_pin_that_differs_from_the_authors_version_is_reported(
    tmp_path: Path, index: PackageIndex
) -> None:
    """PROJ-005. The resolver falls back to alpha 1.0, because 2.0 has no wheel."""
    index.add("alpha")
    index.add_archive("alpha", "alpha-2.0.zip", {"alpha-2.0/setup.py": ""})
    index.add("beta")
    used = 'name = "alpha"\nversion = "2.0"\nname = "beta"\nversion = "1.0+cpu"\n'
    folder = write_files(tmp_path / "study", {"uv.lock": used})
    for _ in ("resolved", "read from the lock file"):
        notes: list[str] = []
        lock_dependencies(folder, Declaration(Dependencies(("Alpha", "beta>=1"))), "", notes.append)
        assert notes[-1].startswith("warning: devices will install alpha 1.0 (you use 2.0). ")


@pytest.mark.parametrize(
    ("requirement", "version", "source_only"),
    [("alpha", "2.0", ("legacy",)), ("alpha>=2", "2.0", ("legacy",)), ("alpha<2", "1.0", ())],
)
def test_authors_version_is_kept_if_its_dependency_has_no_wheel(
    tmp_path, index, requirement, version, source_only
) -> None:
    """PROJ-005."""
    index.add("alpha")
    index.add("alpha", "2.0", requires=["legacy"])
    index.add("alpha", "3.0rc1")
    index.add_archive("legacy", "legacy-1.0.zip", {"legacy-1.0/setup.py": ""})
    folder = write_files(tmp_path / "study", {"uv.lock": 'name = "alpha"\nversion = "2.0"\n'})
    lock = lock_dependencies(folder, Declaration(Dependencies((requirement,))), "", print)
    assert ([pin.version for pin in lock.pins], lock.source_only) == ([version], source_only)
