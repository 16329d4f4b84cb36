"""`roost data add` offers the owner's own folder, which Roost never changes."""

import pytest
from roost.client.errors import UsageError
from roost.proplet.adapters.data.mounts import find_mounts
from roost.simulation.digits_data import partition_digits
from roost.site.collection.declaration import CollectionFiles
from roost.site.state_dir import StateDir

from tests.support.package_index import write_files

TABLE = "x,y\n" + "".join(f"{n},{n % 2}\n" for n in range(40))


@pytest.fixture
def add(roost, tmp_path):
    write_files(tmp_path, {"scans/a.csv": TABLE, "later/b.csv": TABLE})
    return lambda *words: roost("data", "add", *words, "--dataset", "scans", "--on", "proplet-1")


def test_a_folder_is_offered_as_it_is_and_no_import_overwrites_it(add, roost, tmp_path):
    data = tmp_path / ".roost/proplets/proplet-1/data"
    assert (add("scans").code, add("scans").code) == (0, 0)
    assert find_mounts(data) == {"scans": tmp_path / "scans"}
    assert "files" in roost("data", "list").out
    command = ["data", "import", "later/b.csv", "--label", "y", "--dataset", "scans"]
    for option in ("--replace", "--append"):
        assert "is your folder" in roost(*command, "--on", "proplet-1", option).err
    assert [file.name for file in (tmp_path / "scans").iterdir()] == ["a.csv"]
    assert "add --replace" in add("later").err
    assert add("later", "--replace").code == 0
    assert find_mounts(data) == {"scans": tmp_path / "later"}


def test_a_file_the_proplets_own_folder_and_an_imported_dataset_are_refused(add, tmp_path):
    assert "is a file" in add("scans/a.csv").err
    assert "contains the proplet's own files" in add(".").err
    write_files(tmp_path / ".roost/proplets/proplet-1/data", {"scans/x.npy": ""})
    assert "exists; choose another --dataset" in add("scans", "--replace").err


def test_the_demo_does_not_write_into_an_offered_folder(roost, tmp_path):
    write_files(tmp_path, {"scans/dataset.json": "{}"})
    assert roost("data", "add", "scans", "--on", "proplet-2").code == 0
    with pytest.raises(UsageError, match="is your folder"):
        partition_digits(StateDir(tmp_path / ".roost"), ["proplet-1", "proplet-2"], 0)
    assert [file.name for file in (tmp_path / "scans").iterdir()] == ["dataset.json"]


@pytest.mark.parametrize("name", ["declaration", "inbox"])
def test_a_dataset_that_collects_readings_is_refused(add, tmp_path, name):
    """Its folder does not exist before the first row, which would then go to the owner's folder."""
    files = CollectionFiles(tmp_path / ".roost/proplets/proplet-1/data/scans")
    write_files(tmp_path, {str(getattr(files, name).relative_to(tmp_path)): ""})
    assert "collects readings" in add("scans").err
    assert not files.folder.is_symlink()
