"""Recorded spools and local broker declarations still open."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from roost.manager.core.bindings.topics import WorkloadTopics
from roost.proplet.adapters.streams.local_broker_file import read_declaration
from roost.proplet.adapters.streams.spool import Spool
from roost.proplet.adapters.streams.spool_file import read_losses
from roost.proplet.core.local_topics import LocalTopicRules
from roost.site.paths import SitePaths
from roost.site.service_topics import load_service_topics, with_service_topics

from tests.proplet.adapters.test_spool import Link

RECORDINGS = sorted(Path(__file__).with_name("streams").iterdir())
pytestmark = pytest.mark.parametrize("recording", RECORDINGS, ids=lambda path: path.name)


def test_recorded_spool_is_delivered(recording, tmp_path):
    with closing(sqlite3.connect(tmp_path / "site.db")) as db:
        db.executescript((recording / "spool.sql").read_text())
    link = Link()
    with closing(Spool(tmp_path / "site.db", link.session)) as spool:
        spool.resume()
        assert link.receive(2) == [b"31.5", b"\xff\n"]
    assert read_losses(tmp_path) == [("alarm:b1", 3, "the spool is full")]


def test_recorded_declaration_keeps_its_terms(recording):
    rules = read_declaration(recording / "local-broker.toml").rules
    assert rules == LocalTopicRules(
        ("s/#",), ("v/#",), ("alarms/+",), reports=True, images=("program:alarm",)
    )


def test_recorded_topics_of_an_earlier_version_stay_permitted(recording):
    services = load_service_topics(SitePaths(recording))
    assert with_service_topics(WorkloadTopics(), services).outputs == ("alarms/%u",)
