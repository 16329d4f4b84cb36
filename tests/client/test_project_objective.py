"""A project that declares an objective warns about devices that lack the argument."""

import pytest
from roost.client.projects import requests
from roost.client.projects.packing import Project
from roost.protocol.task.presence import Presence, PresenceStatus


def notes_of(tmp_path, monkeypatch, evaluation="", training=""):
    script = (
        f"import roost.train as fl\nfl.evaluate(f{evaluation})\n"
        f"with fl.round(m, samples=1{training}): ..."
    )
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
    return " ".join(notes)


@pytest.mark.parametrize("argument", ["", ', objective="min:mse"'])
def test_older_device_is_named_before_the_review(tmp_path, monkeypatch, argument):
    notes = notes_of(tmp_path, monkeypatch, argument)
    assert ("will fail on old: it needs Roost 0.4.0" in notes) == bool(argument)


@pytest.mark.parametrize(
    ("evaluation", "training", "is_newer"),
    [
        ("(fl.metrics.total(1))", "", True),
        ("", ', keep=["head.*", opt]', True),
        ("", ", keep=[self.scheduler]", True),
        ("", ', keep=["head.*", "bn.*"]', False),
    ],
)
def test_devices_without_client_state_or_pooling_are_named(
    tmp_path, monkeypatch, evaluation, training, is_newer
):
    notes = notes_of(tmp_path, monkeypatch, evaluation, training)
    assert ("will fail on new, old: they need Roost 0.5.0" in notes) == is_newer
