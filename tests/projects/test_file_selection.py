"""The files of a project in a repository, and those that only resemble configuration (PROJ-002)."""

import shutil
import subprocess

import pytest
from roost.client.projects.folder import read_project

from tests.support.package_index import write_files

BASE = {"main.py": "", "requirements.txt": ""}


@pytest.mark.system
@pytest.mark.skipif(shutil.which("git") is None, reason="Git is not installed")
def test_git_decides_which_files_are_ignored(tmp_path):
    packed = {**BASE, "lib/größe.py": "", "nested/a.py": ""}
    ignored = dict.fromkeys(["lib/new.py", "local.yaml", "nested/b.py"], "ignored by Git")
    folder = write_files(tmp_path / "study", {**packed, **ignored, "nested/.gitignore": "b.py"})
    for arguments in (["init", ".."], ["init", "nested"], ["add", "lib/größe.py"]):
        subprocess.run(["git", *arguments], cwd=folder, check=True, capture_output=True)
    write_files(tmp_path, {".gitignore": "lib/\nscratch/", ".git/info/exclude": "local.yaml"})
    project = read_project(folder)
    assert (project.files.keys(), project.left_out) == (packed.keys(), ignored)
    assert read_project(write_files(tmp_path / "scratch", BASE)).files.keys() == BASE.keys()


def test_excluded_file_stays_without_git(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "")
    write_files(tmp_path, {**BASE, "local.yaml": "", ".git/info/exclude": "local.yaml"})
    assert read_project(tmp_path).files.keys() == BASE.keys()


def test_word_in_a_path_does_not_make_data_configuration(tmp_path):
    data = [
        "confidential/1.json",
        "confirmed.json",
        "lab_parameters/1.json",
        "a_requirements/1.txt",
    ]
    packed = {*BASE, "config.json", "configs/small.json"}
    project = read_project(write_files(tmp_path, dict.fromkeys([*data, *packed], "")))
    assert project.files.keys() == packed
    assert all(name in project.left_out_warning for name in data)


@pytest.mark.parametrize(
    "decision",
    [{".gitignore": "settings/"}, {"pyproject.toml": '[tool.roost]\ninclude = ["settings/"]'}],
)
def test_a_rule_ends_the_warning_about_a_file_that_0_3_packed(tmp_path, decision):
    """PROJ-002."""
    write_files(tmp_path, {**BASE, "settings/model.json": "{}"})
    assert "settings/model.json" in read_project(tmp_path).left_out_warning
    assert read_project(write_files(tmp_path, decision)).left_out_warning is None
