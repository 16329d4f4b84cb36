"""Every stored field has a recording, which today's code opens without losing a value."""

import json
import sqlite3
import sys
from collections import Counter
from contextlib import closing
from dataclasses import dataclass

import pytest
from roost.chassis.core import migrations_of
from roost.chassis.storage.schema import read_versions

from tests.support.releases import LAST_RELEASE, call_in_release

from . import stored_fields
from .record_release import missing_recordings
from .shapes import cores
from .stored_fields import (
    COMMAND,
    EFFECTS,
    FOLDER,
    PUBLISH,
    STATES,
    TIMERS,
    Kind,
    open_store,
    recordings,
    restore,
    unrecorded_fields,
)


def leaves(value, path=""):
    """Return the JSON of each scalar by its path."""
    if not isinstance(value, dict | list):
        return {path: json.dumps(value)}
    parts = value.items() if isinstance(value, dict) else enumerate(value)
    return {k: v for key, part in parts for k, v in leaves(part, f"{path}.{key}").items()}


def read_bodies(file):
    """Return a store's format version, and the JSON of its rows by table, kind and id."""
    with closing(sqlite3.connect(file)) as database:
        return read_versions(database)[1], {
            (table, kind, id_): body
            for table in (STATES, EFFECTS)
            for kind, id_, body in database.execute(f"SELECT kind, id, body FROM {table}")
        }


def rewrite_bodies(store):
    """Return the JSON that today's code writes for each row that it has loaded."""
    bodies = {
        (STATES, *key): store.bodies.dump_state(key, state) for key, state in store.load_states()
    }
    for entry in store.outbox():
        row = store.bodies.dump_effect(entry.effect)
        bodies[EFFECTS, row.kind, entry.id] = row.body
    return bodies


def lost_paths(before, after, *, may_move=False):
    """Return the paths of the values that `after` lacks. None stands for a deleted row."""
    old, new = leaves(json.loads(before)), leaves(json.loads(after)) if after else {}
    if not may_move:
        return [path for path, value in old.items() if new.get(path) != value]
    lost = Counter(old.values()) - Counter(new.values())
    return [path for path, value in old.items() if lost[value] and new.get(path) != value]


DISCARDED: set[str] = set()
"""The values that a migration deletes or converts on purpose, as the test below names them."""


@pytest.mark.parametrize("recording", recordings(), ids=lambda f: f"{f.parent.name}-{f.stem}")
def test_recorded_store_opens_with_every_value(recording):
    """A migration may move a value, but loading must keep each value in its place (WIRE-045)."""
    service = recording.stem
    with restore(recording) as file:
        version, recorded = read_bodies(file)
        with open_store(service, file) as store:
            migrated, loaded = read_bodies(file)[1], rewrite_bodies(store)
            assert (store.retained(0.0), store.timers()) == ([PUBLISH], TIMERS)
    is_old = version <= len(migrations_of(cores()[service]))
    lost = set()
    for key, body in recorded.items():
        paths = lost_paths(body, migrated.get(key), may_move=is_old)
        paths += lost_paths(migrated[key], loaded.get(key)) if key in migrated else []
        lost |= {f"{service}: {key[1]}{path}" for path in paths}
    assert sorted(lost - DISCARDED) == [], "add a Migration; see CONTRIBUTING.md"


def test_every_stored_field_has_a_recording():
    """Otherwise nothing would notice when a later change loses the field's values."""
    missing = "".join(f"\n  {field}" for field in unrecorded_fields())
    assert not missing, f"no recording holds these fields; run `{COMMAND}`:{missing}"


def test_the_last_release_has_all_its_recordings():
    """To fix a failure, run `python -m tests.upgrade.record_release COMMIT`."""
    assert missing_recordings(LAST_RELEASE) == []
    assert {file.stem for file in (FOLDER / LAST_RELEASE).iterdir()} == set(cores())


def test_a_new_field_is_named_until_it_is_recorded_in_a_new_folder(tmp_path, monkeypatch):
    def store_only(**defaults):
        namespace = {"__annotations__": dict.fromkeys(defaults, int), **defaults}
        type_ = dataclass(type("Sum", (), namespace))
        types = {Kind("sum-server", STATES, "sum"): type_}
        monkeypatch.setattr(stored_fields, "stored_types", lambda: types)
        monkeypatch.setitem(cores()["sum-server"].kinds, "sum", type_)

    monkeypatch.setattr(stored_fields, "FOLDER", tmp_path)
    store_only(old=0)
    stored_fields.write_recording("release")
    released = (tmp_path / "release/sum-server.sql").read_text()
    store_only(old=0, new=0)
    assert [*map(str, unrecorded_fields())] == ["Sum.new in the sum-server's 'sum'"]
    stored_fields.record_new_fields()
    assert unrecorded_fields() == []
    assert (tmp_path / "release/sum-server.sql").read_text() == released


def test_a_migration_may_move_a_value_but_not_drop_it():
    before, moved, dropped = '{"a": 1, "b": 2}', '{"c": {"a": 1}, "b": 2}', '{"b": 2}'
    assert lost_paths(before, moved, may_move=True) == []
    assert lost_paths(before, moved) == lost_paths(before, dropped, may_move=True) == [".a"]


if __name__ == "__main__":
    call_in_release(sys.argv[1], stored_fields.__name__, "write_recording")
