"""A project that declares an objective warns about devices that lack the argument."""

import pytest
from roost.client.projects import requests
from roost.client.projects.packing import Project
from roost.protocol.task.presence import Presence, PresenceStatus


@pytest.mark.parametrize("argument", ["", ', objective="min:mse"'])
def test_older_device_is_named_before_the_review(tmp_path, monkeypatch, argument):
    script = f"import roost.train as fl\nfl.evaluate(f{argument})\nwith fl.round(m, samples=1): ..."
    (tmp_path / "train.py").write_text(script)
    (tmp_path / "requirements.txt").touch()
    common = {"status": PresenceStatus.ONLINE, "boot_id": "b", "runtimes": (requests.PROJECTS,)}
    devices = {
        name: Presence(proplet_id=name, release=release, **common)
        for name, release in {"old": "0.3.0", "new": "0.4.0"}.items()
    }
    monkeypatch.setattr(requests, "select_devices", lambda *_: devices)
    notes, fields = [], {"experiment_id": "e", "project": Project(tmp_path)}
    requests.plan_training_delivery(None, fields, notes.append)
    assert any("will fail on old: it needs Roost 0.4.0" in note for note in notes) == bool(argument)
