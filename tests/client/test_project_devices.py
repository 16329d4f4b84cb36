"""A project waits for devices without its dataset, and a warning shows how to select the others."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.client import project_requests
from roost.client.projects.packing import Project
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.wire.releases import SUPPORTED_RELEASES

from tests.support.partial_requests import partial_request

SCRIPT = "import roost.train as fl\nwith fl.round(m, samples=1): ...\n"
EVERY_DEVICE = ["big", "small", "empty", "other"]


def device(name, *mounts, **fields):
    fields = {"status": PresenceStatus.ONLINE, "runtimes": (project_requests.PROJECTS,), **fields}
    return Presence(proplet_id=name, boot_id="b", mounts=mounts, **fields)


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("train.py").write_text(f"{SCRIPT}fl.data_folder('data')")
    Path("requirements.txt").touch()
    devices = [device("big", "train"), device("small", "train")]
    devices += [device("empty"), device("other", "scans")]
    monkeypatch.setattr("roost.client.projects.delivery.list_labeled_presences", lambda _: devices)
    return devices


def plan(**fields):
    notes, wire = [], SimpleNamespace(releases=SUPPORTED_RELEASES)
    request, project = partial_request({"experiment_id": "e", **fields}), Project(Path.cwd())
    delivery = project_requests.plan_training_delivery(wire, request, project, notes.append)
    return delivery, "\n".join(notes)


def test_owners_can_still_add_the_dataset(fleet):
    delivery, notes = plan()
    assert (delivery.trainers, delivery.progress.needed) == (EVERY_DEVICE, 4)
    assert "no dataset 'train' on empty, other" in notes


def test_warning_names_the_devices_that_have_the_dataset(fleet):
    assert "--on big,small" in plan()[1]
    assert "available: scans, train" in plan(data="new")[1]
    assert "available" not in plan(participants=["empty"])[1]
