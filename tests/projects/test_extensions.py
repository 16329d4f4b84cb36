"""An owner extends an approval to another dataset, and nothing else rides along (PROJ-015)."""

import pytest
from roost.client.errors import UsageError
from roost.client.projects.folder import read_project
from roost.client.projects.lock_file import find_conflict
from roost.client.projects.packing import Project, pack_project
from roost.projects.bundle import read_bundle

from tests.support.package_index import write_files
from tests.support.ports import free_port

from .conftest import pack

EXTEND = "program", "extend", "study", "--dataset", "follow-up"
TRAINING = "import roost.train as fl\nwith fl.round({}, samples=1): pass\n"


def request(device, dataset, code="print(1)\n", **options):
    """Send the project as `--dataset` does, which changes no file."""
    folder = write_files(device.root / "study", {"main.py": code, "requirements.txt": ""})
    packed = pack_project(Project(folder), [dataset], lambda _: None, **options)
    inputs = write_files(device.root / "in", {"bundle": packed.bundle})
    device.installer.inbox.receive(inputs, "deliver", "ada")
    return packed.digest


def test_an_extension_covers_only_the_same_code_and_the_named_dataset(roost, device):
    first = request(device, "scans")
    assert "you have not approved 'study'" in roost(*EXTEND).err
    roost("program", "approve", first[:12])
    waiting = request(device, "follow-up")
    assert device.state(waiting) == "pending"
    assert "may read follow-up, scans on clinic" in roost(*EXTEND).out
    assert device.state(waiting) == "ready"
    assert device.store.entries()[waiting].datasets == ("follow-up",)
    others = (
        request(device, "billing"),
        request(device, "follow-up", gpu=True),
        request(device, "follow-up", code="print(2)\n"),
    )
    assert [device.state(digest) for digest in others] == ["pending"] * 3
    roost("program", "remove", first[:12])
    assert device.state(waiting) == "pending"
    roost("program", "approve", first[:12])
    assert device.state(waiting) == "pending"


def test_a_project_without_dependencies_is_packed_without_an_index(tmp_path, monkeypatch):
    monkeypatch.setenv("ROOST_PACKAGE_INDEX", f"http://127.0.0.1:{free_port()}/simple")
    monkeypatch.setenv("UV_HTTP_RETRIES", "0")
    folder = tmp_path / "study"
    packed = pack(folder, {"main.py": TRAINING})
    file = write_files(tmp_path, {"bundle": packed.bundle}) / "bundle"
    manifest = read_bundle(file, packed.digest).manifest
    assert (len(manifest.requirements), manifest.pins) == (3, ())
    assert pack(folder, {}).digest == packed.digest
    with pytest.raises(UsageError, match="cannot resolve the dependencies"):
        pack(folder, {"requirements.txt": "alpha"})
    assert find_conflict(read_project(folder)) is None
