"""The `files.id` file and its entity, which identify a service's folder if it has no bucket.

``python -m tests.upgrade.test_local_files 1`` records them. Recorded files stay.
"""

import json
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from roost.chassis.errors import StateElsewhereError
from roost.chassis.objects.file_storage import FileStorage
from roost.chassis.objects.index import KINDS, LOCATION
from roost.chassis.storage.serialization import SerializedState
from roost.chassis.storage.store import Store

FOLDER = Path(__file__).parent / "local_files"


def open_storage(folder: Path, store: Store) -> FileStorage:
    storage = FileStorage(folder, ("models/*",), is_state_shared=True)
    storage.open(store)
    return storage


def record(folder: Path) -> dict:
    """Claim a folder, and return the entity and the files that this creates."""
    (service := folder / "service").mkdir()
    with (
        closing(Store(folder / "state.sqlite", KINDS, ())) as store,
        open_storage(service, store).committing() as entities,
    ):
        location = json.loads(store.bodies.dump_state((LOCATION, ""), entities[LOCATION, ""]))
    files = {file.name: file.read_text() for file in service.iterdir()}
    return {
        "location": {**location, "folder": "server-1:/var/lib/roost/coordinator"},
        "files": files,
    }


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.json")), ids=lambda file: file.stem)
def test_only_the_recorded_folder_is_accepted(file, tmp_path):
    """OBJ-010."""
    recorded = json.loads(file.read_text())
    with closing(Store(tmp_path / "state.sqlite", KINDS, ())) as store:
        with store:
            store.put((LOCATION, ""), SerializedState(json.dumps(recorded["location"]).encode()))
        with pytest.raises(StateElsewhereError, match="files are in server-1:/var/lib/roost/"):
            open_storage(tmp_path, store)
        for name, content in recorded["files"].items():
            (tmp_path / name).write_text(content)
        with open_storage(tmp_path, store).committing() as entities:
            assert entities == {}


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        text = json.dumps(record(Path(temporary)), indent=1)
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.json").write_text(text + "\n")
