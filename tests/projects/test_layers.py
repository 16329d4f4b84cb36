"""A project's writable layers, with real processes."""

import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.proplet.errors import PropletError
from roost.proplet.guest import Stopper
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.runtimes.program.layers import Layer, LayerRecord, LayerStore
from roost.proplet.runtimes.program.workspace import Workspace

from tests.proplet.programs import run_request, runtime, sandboxed
from tests.support.package_index import write_files

pytestmark = [pytest.mark.system, sandboxed]
# Evaluates each task's argument. The unused import gives the project a launcher.
MAIN = """\
import json, os
from pathlib import Path
def unused():
    import roost.train as fl
    fl.round()
def count(file):
    with open(file, "a") as stream:
        return stream.write("x") and stream.tell()
data = Path(os.environ["ROOST_DATA"], "scans")
code = json.loads(Path(os.environ["ROOST_TASK"]).read_text())["args"][0]
Path(os.environ["ROOST_OUT"], "result").write_text(json.dumps(eval(code)))
"""
COUNT = "[count('log'), count(data / 'sub/cache')]"


class Site:
    """A device with an approved project and a dataset."""

    def __init__(self, device, digest):
        self.root, self.digest = device.root / "device", digest
        self.data = write_files(self.root / "data/scans", {"sub/rows": "1", "old/rows": ""})
        self.programs = replace(runtime(self.root), files=ProgramFiles((), device.store))
        self.restart()

    def restart(self, max_mb=100):
        """Stop the loaded processes, and open the layers again."""
        self.programs.warm_pool.evict_stale({})
        layers = LayerStore(self.programs.folder / "layers", max_mb)
        self.programs = replace(self.programs, layers=layers)

    def run(self, task_id, code=COUNT, **fields):
        """Return the value of an expression in a task, or the task's error."""
        fields = {"mounts": {"scans": self.data}, "attempt": 1, **fields}
        run = run_request(self.root, task_id=f"{task_id}:clinic", args=(code,), **fields)
        outcome = self.programs.find(f"program:{self.digest}", 1).run(run, Stopper(), None)
        return outcome.message or json.loads((run.out / "result").read_text())


@pytest.fixture
def site(device, index, roost):
    for name in ("numpy", "msgpack", "safetensors"):
        index.add(name, "99.0")
    digest = device.send({"main.py": MAIN})
    approved = roost("program", "approve", digest, "--python", sys.prefix)
    assert approved.code == 0, approved
    yield (created := Site(device, digest))
    created.restart()


def test_files_last_for_a_series_that_a_child_site_relays(site):
    """PROJ-040."""
    assert site.run("above:a:0001:1") == [1, 1]
    assert site.run("above:b:0001:1") == [1, 1]
    site.restart()
    assert site.run("above:a:0001.evaluation:1") == [2, 2]


def test_files_last_for_one_series_and_reach_only_the_owner(site, roost):
    """PROJ-040, PROJ-041, PROJ-042, PROJ-044."""
    assert site.run("a:0001") == [1, 1]
    assert site.run("b:0001") == [1, 1]
    site.restart()
    assert site.run("a:0001.evaluation") == [2, 2]
    assert site.run("a:0001.local", env={"ROOST_BRANCH": "alone"}) == [1, 1]
    assert site.run("b:0002", "count('log')", mounts={}) == 1
    assert site.run("b:0002", env={"ROOST_COST": "report"}) == [1, 1]
    assert site.run("b:0001") == [1, 1]  # The id was reused.
    assert not (site.data / "sub/cache").exists()

    assert roost("program", "files", "a", "--output", "saved", "--delete").code == 0
    assert Path("saved/clinic/project/log").read_text() == "xx"
    assert Path("saved/clinic.alone/datasets/scans/sub/cache").read_text() == "x"
    assert {row["experiment"] for row in roost("program", "files", "--json").json} == {"b"}


def test_cached_paths_stay_valid_after_a_restart(site):
    """PROJ-040."""
    paths = site.run("a:0001", "[str((data / 'sub/rows').resolve()), os.path.abspath('main.py')]")
    site.restart()
    assert site.run("a:0002", f"[Path(path).read_text() for path in {paths}]") == ["1", MAIN]
    assert site.run("b:0001", "os.listdir(data.parent)", mounts={}) == []


def test_data_path_survives_a_moved_dataset_and_a_change_of_sandbox(tmp_path):
    layer = Layer(tmp_path / "layer", LayerRecord(program="p", series="a", instance="1"))
    for name, linked in (("a", True), ("a", True), ("b", True), ("b", False), ("a", True)):
        mounts = {"scans": write_files(tmp_path / name, {name: ""})}
        place = Workspace.create(tmp_path / "programs", "p", None, mounts, layer=layer)
        place.expose_mounts(mounts, linked=linked)
        assert [path.name for path in (place.data / "scans").iterdir()] == [name] * linked
    layer.delete_files()
    assert not place.data.exists()
    assert (tmp_path / "a/a").exists()


@pytest.mark.parametrize("restarts", [False, True])
def test_copy_vanishes_when_the_owner_deletes_the_original(site, restarts):
    """PROJ-041."""
    for file in write_files(site.data, {"moved": ""}).glob("*/rows"):
        file.chmod(0o666)
    write = "[count(data / name) for name in ('sub/rows', 'old/rows', 'sub/cache')]"
    assert site.run("a:0001", f"os.rename(data / 'moved', data / 'new') or {write}") == [2, 1, 1]
    (site.data / "sub/rows").unlink()
    shutil.rmtree(site.data / "old")
    if restarts:
        site.restart()
    read = "[sorted(path.name for path in data.rglob('*')), (data / 'sub/rows').exists()]"
    assert site.run("a:0002", read) == [["cache", "new", "sub"], False]
    assert [site.run(f"a:000{n}", "count(data / 'sub/rows')") for n in (3, 4)] == [1, 2]


def test_loaded_process_sees_the_owners_current_data(site):
    """PROJ-041."""
    read = "[(data / 'sub/rows').read_text(), sorted(os.listdir(data)), count('/tmp/tasks')]"
    assert site.run("one", read) == ["1", ["old", "sub"], 1]
    (write_files(site.data, {"next": "2"}) / "next").replace(site.data / "sub/rows")
    (site.data / "old").rename(site.data / "new")
    assert site.run("two", read) == ["2", ["new", "sub"], 2]
    assert site.run("three", "os.remove(data / 'sub/rows')") is None
    assert (site.data / "sub/rows").read_text() == "2"
    (site.data / "sub/rows").write_text("3")
    assert site.run("four", read)[0] == "3"
    (site.data / "new").chmod(0)
    assert "Permission denied" in site.run("five", "(data / 'new/rows').read_text()")
    (site.data / "new").chmod(0o700)


def test_owner_can_revoke_access_to_a_folder_with_a_cache(site):
    """PROJ-041."""
    read = "(data / 'sub/rows').read_text()"
    assert site.run("a:0001") == [1, 1]
    for folder in (site.data / "sub", site.data):
        folder.chmod(0)
        refusal = site.run("a:0002", read)
        folder.chmod(0o755)
        assert "Permission denied" in refusal
        assert site.run("a:0003", read) == "1"


def test_new_layer_replaces_only_one_loaded_process(site):
    pool, tasks = site.programs.warm_pool, "count('/tmp/tasks')"
    pool.max_idle = 2
    site.run("a:0001", tasks)
    program = site.programs.find(f"program:{site.digest}", 1)
    busy = pool.acquire(program.name, program.entry, {"scans": site.data})
    site.run("b:0001", tasks)
    pool.release(busy)
    site.run("b:0001.local", tasks, env={"ROOST_BRANCH": "alone"})
    assert site.run("a:0002", tasks) == 2


def test_layers_are_bounded_and_a_loss_is_reported(site):
    """PROJ-043."""
    site.restart(max_mb=1)
    fill = "open('big', 'ab', 0).write(bytes(700_000))"
    assert site.run("a:0001", fill) == site.run("b:0001", fill) == 700_000
    assert "exceed 1 MiB" in site.run("b:0002", f"{fill}, __import__('signal').pause()")
    with pytest.raises(PropletError, match="earlier tasks of 'a' wrote were deleted"):
        site.run("a:0002")


def test_dataset_without_a_view_fails_with_the_cause_and_the_fix(site, monkeypatch):
    """PROJ-041."""
    monkeypatch.setattr(
        "roost.proplet.runtimes.program.overlay_filesystem._probe",
        lambda folders, _: dict.fromkeys(folders, "unshare: Permission denied"),
    )
    error = site.run("a:0001")
    assert "the dataset 'scans' is read-only on this device" in error
    assert "may not create mount namespaces (Permission denied)" in error
    assert "enroll it with sudo" in error
    assert "its working directory, HOME" in site.run("a:0002", "count('/usr/log')")


def test_packages_that_are_links_are_visible_in_the_sandbox(device, roost, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "env"], check=True)
    packages = next(tmp_path.glob("env/lib/*/site-packages"))
    files = {"by_file/__init__.py": "", "by_file-1.dist-info/METADATA": "Name: by_file\n"}
    for name in files:
        (packages / name).parent.mkdir()
        (packages / name).symlink_to(write_files(tmp_path / "cache", files) / name)
    (packages / "whole").symlink_to(write_files(tmp_path / "store", {"__init__.py": ""}))
    digest = device.send({"main.py": MAIN.replace("import roost.train as fl", "fl = None")})
    approved = roost("program", "approve", digest, "--python", tmp_path / "env")
    assert approved.code == 0, approved
    code = "[Path(__import__(name).__file__).exists() for name in ('by_file', 'whole')]"
    assert Site(device, digest).run("a:0001", code) == [True, True]
