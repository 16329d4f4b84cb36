"""`roost data remove` deletes a dataset and what was derived from it, and nothing else."""

import json
import os
import random
from contextlib import nullcontext
from pathlib import Path

import pytest
from roost.chassis.mqtt.session import Session
from roost.client_wasm import guest_digest
from roost.proplet.adapters.checkpoints import open_checkpoint
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.adapters.data.readers import DatasetReaders
from roost.proplet.adapters.streams.local_broker_file import read_declaration
from roost.proplet.adapters.task_folders import TaskFolders
from roost.proplet.errors import DataRefusedError
from roost.proplet.guest import Stopper
from roost.proplet.guest.derived_cache import DerivedCache
from roost.proplet.guest.persistent_storage import PersistentStorage
from roost.proplet.runtimes.program.layers import LayerStore
from roost.proplet.runtimes.program.workspace import program_home
from roost.site.collection.declaration import CollectionDeclaration
from roost.site.device import dataset_removal
from roost.tables import AppendSettings
from roost.tables.appending.appender import inspect_table

from tests.proplet.programs import run_request
from tests.support.package_index import write_files
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system
REMOVE = ("data", "remove", "cohort", "--yes")


def use_dataset(root: Path, name: str) -> None:
    """Store a dataset, and its name in each place where a task or a collector leaves data."""
    data, state = root / "data", root / "state"
    hidden = (f".{name}.history/1.rows", f".{name}.collection/inbox.db", f"{name}.sidecar.json")
    hidden += (f".{name}.collection/inbox.spool",)
    write_files(data, dict.fromkeys((f"{name}/a/x.csv", f"{name}.mapping.json", *hidden), name))
    mounts, storage = {name: (data / name).resolve()}, PersistentStorage(state / "kept", int, 9999)
    storage.sweep()
    with storage.checkout(guest_digest(), mounts) as copy:
        write_files(copy.folder, {"rows": name})
        copy.succeeded = True
    with DerivedCache(state / "derived", int).open("guest", mounts) as cache:
        write_files(cache, {"bins": name})
    run = run_request(root, task_id="study:0001:north", mounts=mounts)
    with LayerStore(state / "programs/layers", 10).use("0" * 64, "study", run) as layer:
        write_files(layer.folder, {"project/best.pt": name})
    attempt = TaskFolders(state / "tasks").attempt(name, 1)
    attempt.root.mkdir(parents=True)
    write_files(open_checkpoint(attempt, guest_digest(), run), {"epoch": name})
    write_files(program_home(state / "programs", "count", mounts), {"notes": name})


def count_files(root: Path, content: str) -> int:
    files = (path for path in root.rglob("*") if path.is_file())
    return sum(path.read_bytes() == content.encode() for path in files)


@pytest.fixture
def root(device, roost) -> Path:
    for name in ("cohort", "visits"):
        use_dataset(device.root / "device", name)
    allow = ("data", "allow", "--dataset", "cohort", "--on", "clinic", "--epsilon", "3")
    assert roost(*allow).code == 0
    return device.root / "device"


def test_removal_asks_first_and_spares_the_terms_and_other_datasets(roost, root):
    """OWNER-020, OWNER-023."""
    terms = (root / "data/mounts.toml").read_bytes()
    asked = roost("data", "remove", "cohort")
    assert (asked.code, count_files(root, "cohort")) == (2, 11)
    assert "files written by the project" in asked.err
    assert roost(*REMOVE, "--note", "consent withdrawn").code == 0
    assert (count_files(root, "cohort"), count_files(root, "visits")) == (0, 11)
    assert not [*root.rglob("*removing*")]
    assert (root / "data/mounts.toml").read_bytes() == terms
    last = json.loads(roost("data", "history", "--json").out.splitlines()[-1])
    assert (last["action"], last["subject"], last["note"]) == (
        "removed", "cohort", "consent withdrawn"
    )  # fmt: skip
    assert "has no dataset 'cohort'; it has: visits" in roost(*REMOVE).err


@pytest.mark.parametrize("name", ["mounts.toml", "visits.mapping.json", "..", ".cohort.history"])
def test_other_files_are_no_datasets(roost, root, name):
    before = set(root.rglob("*"))
    assert roost("data", "remove", name, "--yes").code == 2
    assert set(root.rglob("*")) == before


def test_no_link_is_followed(roost, root, tmp_path):
    """OWNER-022."""
    own = write_files(tmp_path / "own", {"deep/scan": "mine"})
    (root / "data/cohort/link").symlink_to(own)
    (root / "data/.scans.history").symlink_to(own)
    (root / "data/moved").symlink_to(own)
    added = roost("data", "add", own, "--dataset", "scans", "--on", "clinic").out
    advice = added.split("`")[1].split()
    assert f"Your folder {own} stays" in roost(*advice[1:], "--yes").out
    for name in ("moved", "cohort"):
        assert roost("data", "remove", name, "--yes").code == 0
    assert list(find_mounts(root / "data")) == ["visits"]
    assert (own / "deep/scan").read_text() == "mine"


def test_terms_are_not_lifted_from_another_name_for_the_files(roost, root, tmp_path):
    """OWNER-023."""
    own = write_files(tmp_path / "own", {"scans/1": "mine"})
    roost("data", "add", own / "scans", "--dataset", "scans", "--on", "clinic")
    roost("data", "add", own, "--dataset", "all", "--on", "clinic")
    roost("data", "allow", "--dataset", "scans", "--on", "clinic")
    assert "remove 'all' first" in roost("data", "remove", "scans", "--yes").err
    assert [roost("data", "remove", name, "--yes").code for name in ("all", "scans")] == [0, 0]


@pytest.mark.parametrize("function", ["rename", "unlink", "rmdir"])
def test_the_same_command_finishes_an_interrupted_removal(roost, root, monkeypatch, function):
    """OWNER-024. Each attempt gets one step further than the last."""
    original, calls = getattr(os, function), []

    def crash_at_second_call(*args, **options):
        calls.append(args)
        if len(calls) == 2:
            raise OSError(5, "Input/output error", "disk")
        return original(*args, **options)

    monkeypatch.setattr(os, function, crash_at_second_call)
    monkeypatch.setattr(dataset_removal, "lock_for_edit", nullcontext)
    for _ in range(200):
        calls.clear()
        if (result := roost(*REMOVE)).code == 0:
            break
        assert "repeat this command" in result.err
        assert (root / "data/cohort/a/x.csv").exists() == (root / "data/cohort").exists()
    assert (result.code, count_files(root, "cohort"), count_files(root, "visits")) == (0, 0, 11)


def test_a_removed_datasets_readers_are_stopped_and_cannot_start(tmp_path):
    """OWNER-021."""
    (tmp_path / "cohort").mkdir()
    readers, reader, other = DatasetReaders(tmp_path), Stopper(), Stopper()

    def remove_while_reading():
        with readers.reading((), other), readers.reading(["cohort"], reader):
            assert (readers.stop("cohort", 0), reader.stopped) == (True, False)  # It still exists.
            (tmp_path / "cohort").rmdir()
            assert not readers.stop("cohort", 0)

    with pytest.raises(DataRefusedError, match="owner removed the dataset 'cohort'"):
        remove_while_reading()
    assert (reader.stopped, other.stopped) == (True, False)
    with pytest.raises(DataRefusedError), readers.reading(["cohort"], Stopper()):
        pass


def test_a_dataset_inside_the_removed_one_is_not_deleted_with_it(roost, root):
    """OWNER-023."""
    (root / "data/part").symlink_to(root / "data/visits/a")
    assert "remove 'part' first" in roost("data", "remove", "visits", "--yes").err
    assert [roost("data", "remove", name, "--yes").code for name in ("part", "visits")] == [0, 0]


def test_withheld_columns_stay_withheld_in_a_new_import(roost, device):
    """OWNER-020."""
    rows = "".join(f"{n},{n * 7 % 11},{n % 2}\n" for n in range(40))
    table = write_files(device.root / "in", {"t.csv": f"salary,age,ill\n{rows}"}) / "t.csv"
    load = ("data", "import", table, "--dataset", "cohort", "--on", "clinic", "--label", "ill")
    assert roost(*load, "--leave-out", "salary").code == 0
    assert "withheld columns also stays" in roost(*REMOVE).out
    assert "has no dataset" in roost(*REMOVE).err
    assert roost(*load).code == 0
    stored = b"".join(f.read_bytes() for f in (device.root / "device/data/cohort").iterdir())
    assert (b"age" in stored, b"salary" in stored) == (True, False)
    assert roost(*REMOVE).code == 0
    actions = [entry["action"] for entry in roost("data", "history", "--json").json]
    assert actions == ["added", "began to remove", "removed"] * 2


def test_history_shows_that_a_removed_dataset_is_back(roost, root):
    """OWNER-025."""
    assert roost(*REMOVE).code == 0
    write_files(root / "data/cohort", {"1.csv": ""})
    for _ in range(2):
        actions = [entry["action"] for entry in roost("data", "history", "--json").json]
        assert actions[-2:] == ["removed", "added"]


@pytest.mark.parametrize("kind", ["series", "dictionary", "dictionary, then none"])
def test_roles_of_other_kinds_of_import_stay(roost, device, kind):
    """OWNER-020."""
    rows = "".join(f"{n * 5 % 13},{n * 7 % 11},{n % 7},{n % 2}\n" for n in range(60))
    fields = [{"name": name, "type": "number"} for name in ("salary", "age", "weight", "ill")]
    salary = "salary" if kind == "series" else "Salary"
    files = {"t.csv": f"{salary},age,kg,ill\n{rows}", "d.json": json.dumps({"fields": fields})}
    folder, data = write_files(device.root / "in", files), device.root / "device/data"
    load = ("data", "import", folder / "t.csv", "--dataset", "cohort", "--on", "clinic")
    options, roles = ("--window", 4, "--time-column", "none"), ("--leave-out", "salary")
    if kind != "series":
        load += ("--label", "ill")
        options = ("--dictionary", folder / "d.json", "--rename", "kg=weight", "--yes")
        roles += ("--analysis-only", "weight")
    first = roost(*load, *options, *roles)
    assert first.code == 0, first.err
    assert roost(*REMOVE).code == 0
    second = roost(*load, *(() if "none" in kind else options))
    assert second.code == 0, second.err
    stored = b"".join(file.read_bytes() for file in (data / "cohort").iterdir())
    assert (b'"age"' in stored, b"salary" in stored.lower()) == (True, False)
    analyzed = json.loads((data / "cohort.mapping.json").read_text())["options"].get(
        "analysis_only"
    )
    assert analyzed == {"series": None, "dictionary": ["weight"]}.get(kind, ["kg", "weight"])


@pytest.mark.parametrize(
    "imports",
    [
        [("all.csv", "full.json"), ("other.csv", None)],
        [("all.csv", None), ("all.csv", "fewer.json")],
        [("all.csv", None), ("fewer.csv", "fewer.json")],
    ],
    ids=["the file lacks it", "the dictionary lacks it", "both lack it"],
)
@pytest.mark.parametrize("role", ["--leave-out", "--analysis-only"])
def test_a_column_stays_withheld_after_an_import_that_lacks_it(roost, device, imports, role):
    """OWNER-020."""
    rows = [f"{n * 7 % 11},{n % 2}" for n in range(60)]
    fields = [{"name": name, "type": "number"} for name in ("age", "ill", "salary")]
    files = {
        "all.csv": "age,ill,salary\n" + "".join(f"{row},{n % 13}\n" for n, row in enumerate(rows)),
        "fewer.csv": "age,ill\n" + "\n".join(rows),
        "other.csv": "kg,ill\n" + "\n".join(rows),
        "full.json": json.dumps({"fields": fields}),
        "fewer.json": json.dumps({"fields": fields[:2]}),
    }
    folder, options = write_files(device.root / "in", files), (role, "salary")
    for table, dictionary in [*imports, ("all.csv", None)]:
        options += ("--dictionary", folder / dictionary, "--yes") if dictionary else ()
        load = ("data", "import", folder / table, "--dataset", "cohort", "--on", "clinic")
        done = roost(*load, "--label", "ill", *options)
        assert done.code == 0, done.err
        stored = b"".join(f.read_bytes() for f in (device.root / "device/data/cohort").iterdir())
        assert b'"ill"' in stored
        assert b"salary" not in stored or role == "--analysis-only"
        assert "with 1 feature " in done.out
        if dictionary == "fewer.json":  # Otherwise, the next import would reuse the dictionary.
            assert roost(*REMOVE).code == 0
        options = ("--replace",)


def test_removal_ends_the_collectors_session(roost, device, broker):
    """OWNER-021."""
    collection, data = CollectionDeclaration(topic="plant/pump"), device.root / "device/data"
    write_files(data, {"cohort.sidecar.json": collection.to_file()})
    url = f"mqtt://127.0.0.1:{broker.port}"
    assert roost("data", "local-broker", url, "--read", "plant/#", "--on", "clinic").code == 0
    settings = read_declaration(data / "local-broker.toml").settings

    def resumes() -> bool:
        session = Session(settings, collection.client_id, rng=random.SystemRandom())
        session.start()
        try:
            assert session.wait_connected(DEADLINE_S)
            return session.is_resumed
        finally:
            session.stop()

    assert [resumes(), resumes(), roost(*REMOVE).code, resumes()] == [False, True, 0, False]


def test_the_id_column_stays_an_id_in_a_new_import(roost, device):
    """OWNER-020."""
    rows = "".join(f"{n * 37 % 101},{n * 7 % 11},{n % 2}\n" for n in range(40))
    table = write_files(device.root / "in", {"t.csv": f"patient,age,ill\n{rows}"}) / "t.csv"
    load = ("data", "import", table, "--dataset", "cohort", "--on", "clinic", "--label", "ill")
    assert [roost(*load, "--id", "patient").code, roost(*REMOVE).code, roost(*load).code] == [0] * 3
    stored = inspect_table(device.root / "device/data/cohort", AppendSettings())
    assert [entry["name"] for entry in stored.description["inputs"]] == ["age"]


def test_a_program_does_not_start_without_a_dataset_that_was_removed(tmp_path):
    """OWNER-021."""
    readers = DatasetReaders(tmp_path)
    readers.refuse_removed(["cohort?"])
    readers.stop("cohort", 0)
    with pytest.raises(DataRefusedError, match="owner removed the dataset 'cohort'"):
        readers.refuse_removed(["cohort?"])
    (tmp_path / "cohort").mkdir()
    readers.refuse_removed(["cohort?"])
