"""Dependencies that only setup.py or setup.cfg declares (PROJ-005)."""

import pytest
from roost.client.projects.folder import read_project
from roost.client.projects.packing import Project, pack_project
from roost.client.projects.requirements import read_requirements

from tests.projects.conftest import pack
from tests.support.package_index import write_files

PROJECT = {"pyproject.toml": "[tool.roost]", "main.py": ""}
COMPUTED = "NEEDS = ['alpha']\nNEEDS.append('beta')\nsetup(install_requires=NEEDS)"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"setup.py": "\ufeffsetup(install_requires=['alpha'])\r\n"}, ("alpha",)),
        ({"setup.py": "NEEDS = ['alpha']\nsetup(install_requires=NEEDS)"}, ("alpha",)),
        ({"setup.cfg": "[options]\ninstall_requires =\n  alpha  # why"}, ("alpha",)),
        ({"setup.py": "setup()  # install_requires"}, ()),
        ({"setup.py": COMPUTED, "requirements.txt": ""}, ()),
    ],
)
def test_install_requires_is_the_last_choice(tmp_path, files, expected):
    project = read_project(write_files(tmp_path, PROJECT | files))
    assert read_requirements(project).dependencies.requirements == expected


def test_computed_list_is_reported(tmp_path):
    notes = []
    pack_project(Project(write_files(tmp_path, PROJECT | {"setup.py": COMPUTED})), [], notes.append)
    assert "in setup.py, because it is not a plain list" in notes[0]


@pytest.mark.parametrize("script", ["", "import roost.train"])
def test_project_that_was_sent_without_them_keeps_its_digest(tmp_path, index, monkeypatch, script):
    for name in ("msgpack", "numpy", "safetensors"):
        index.add(name, "9.0")
    setup = "setup(install_requires=['alpha'])"
    folder = write_files(tmp_path / "study", PROJECT | {"setup.py": setup, "main.py": script})
    with monkeypatch.context() as released:
        released.setattr("roost.client.projects.requirements.read_install_requires", lambda _: [])
        digest = pack(folder, {}).digest
    notes, installed = [], [] if script else [digest]
    assert pack_project(Project(folder), [], notes.append, installed=installed).digest == digest
    assert "ignoring `install_requires` in setup.py" in notes[0]
