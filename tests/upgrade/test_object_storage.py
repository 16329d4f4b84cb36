"""The layout of the bucket, and the file index that refers to it.

``python -m tests.upgrade.test_object_storage 2`` records them. Recorded files stay.
"""

import json
import re
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from roost.chassis.objects.file_storage import BucketStorage
from roost.chassis.objects.index import KINDS
from roost.chassis.storage.serialization import SerializedState
from roost.chassis.storage.store import Store
from roost.coordinator.settings import CoordinatorSettings

from tests.support.memory_objects import MemoryObjects

FOLDER = Path(__file__).parent / "object_storage"
FILES = ("spool/round/device.1", "models/digest", "models/states/digest.fedavgm.momentum")


def open_storage(folder: Path, store: Store, objects: MemoryObjects) -> BucketStorage:
    storage = BucketStorage("coordinator", folder, CoordinatorSettings.durable_files, objects, 300)
    storage.open(store)
    return storage


def record(folder: Path) -> dict:
    """Store files whose content is their name, and return the entities and the objects."""
    objects = MemoryObjects()
    with closing(Store(folder / "state.sqlite", KINDS, ())) as store:
        storage = open_storage(folder, store, objects)
        storage.mark_owner()
        for name in FILES:
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(name)
            storage.files.add(folder / name)
        with storage.committing() as entities:
            dump = store.bodies.dump_state
            rows = [[*key, json.loads(dump(key, entity))] for key, entity in entities.items()]
        storage.mark_owner()
    contents = {key: content.decode() for key, content in objects.contents.items()}
    return {"entities": sorted(rows), "objects": contents}


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.json")), ids=lambda file: file.stem)
def test_recorded_files_are_read_and_survive_a_sweep(file, tmp_path):
    """OBJ-003, OBJ-004, OBJ-015."""
    recorded, objects = json.loads(file.read_text()), MemoryObjects()
    objects.contents = {key: text.encode() for key, text in recorded["objects"].items()}
    objects.contents[f"{next(iter(objects.contents))}-orphan"] = b""
    with closing(Store(tmp_path / "state.sqlite", KINDS, ())) as store:
        with store:
            for kind, id_, body in recorded["entities"]:
                store.put((kind, id_), SerializedState(json.dumps(body).encode()))
        storage = open_storage(tmp_path, store, objects)
    storage.mark_owner()
    sweeper = storage.create_sweeper(lambda: True)
    for now in (0, 300):
        sweeper.sweep(now)
    assert objects.contents.keys() == recorded["objects"].keys()
    storage.files.fetch(*(tmp_path / name for name in FILES))
    assert all((tmp_path / name).read_text() == name for name in FILES)


def test_the_current_layout_is_recorded(tmp_path):
    def layout(recorded):
        keys = {re.sub("[0-9a-f]{24}", "ID", key) for key in recorded["objects"]}
        return keys, {(kind, *sorted(body)) for kind, _, body in recorded["entities"]}

    newest = max(FOLDER.glob("*.json"), key=lambda file: int(file.stem))
    assert layout(record(tmp_path)) == layout(json.loads(newest.read_text()))


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        text = json.dumps(record(Path(temporary)), indent=1)
    (FOLDER / f"{sys.argv[1]}.json").write_text(text + "\n")
