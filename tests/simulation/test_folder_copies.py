"""The copies that simulated devices get without overlays, and their limits (PROG-099, PROG-100)."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.client.errors import RoostError, UsageError
from roost.simulation.isolation import copy_limits
from roost.simulation.isolation.change_watch import ChangeWatch
from roost.simulation.isolation.copy_plan import CopyPlan, EntryKind, walk
from roost.simulation.isolation.declared_data import declared_folders
from roost.simulation.isolation.folder_copies import CopyPool
from roost.simulation.sources import Sources
from roost.train.simulated.private_copy import COPY_VARIABLE, LAYOUT_VARIABLE, enter_copy
from roost.train.simulated.write_guard import RULES_VARIABLE, WriteGuard


def create(folder: Path, *names: str) -> Path:
    """Create files that contain their names."""
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)
    return folder


def plan_of(folder: Path, *names: str, data: tuple[Path, ...] = (), limit: int = 99) -> CopyPlan:
    """Plan the copy of a folder for a script that mentions some names."""
    plan = CopyPlan(data, (), limit)
    plan.copy_folder(folder, names)
    plan.finish((), {})
    return plan


def copied(plan: CopyPlan) -> set[str]:
    """Return the names of the files that a plan copies."""
    return {path.name for path, entry in plan.entries.items() if entry.kind is EntryKind.FILE}


def test_environments_repositories_and_declared_data_are_linked(tmp_path: Path) -> None:
    create(tmp_path, "env/pyvenv.cfg", ".git/pack", ".roost/run", "data/x.csv", "ckpt/best.pt")
    plan = plan_of(tmp_path, data=(tmp_path / "data",))
    assert copied(plan) == {"best.pt"}
    assert plan.entries[tmp_path / "data/x.csv"].kind is EntryKind.LINK


def test_only_the_named_folders_of_the_home_folder_are_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(create(tmp_path, "a.py", ".netrc", "Films/a.mp4", "ckpt/b.pt")))
    assert copied(plan_of(tmp_path, "ckpt")) == {"a.py", "b.pt"}


def test_one_copy_serves_devices_in_turn(tmp_path: Path) -> None:
    project = create(tmp_path / "project", "best.pt", "logs/old", "kind/inner", ".git/HEAD")
    pool = CopyPool(tmp_path / "copies", plan_of(project).entries)

    def run(device: str, script: str) -> str:
        copy = pool.acquire(tmp_path / "changes" / device, is_pinned=True)
        assert copy.root.name == device
        with os.popen(f"cd {copy.root}{project} && {script}") as output:
            printed = output.read()
        copy.save()
        pool.release(copy)
        return " ".join(printed.split())

    show = "cat best.pt; echo; find . ! -type d | LC_ALL=C sort"
    run("a", "echo a > best.pt; rm -r logs kind .git; mkdir logs .git; touch logs/new kind .git/x")
    for _ in range(2):
        assert run("b", show) == "best.pt ./.git ./best.pt ./kind/inner ./logs/old"
        assert run("a", show) == "a ./.git/x ./best.pt ./kind ./logs/new"
    assert len(list((tmp_path / "copies").iterdir())) == 1
    pool.close()
    assert (project / "best.pt").read_text() == "best.pt"
    assert [path.name for path in (project / ".git").iterdir()] == ["HEAD"]


def test_a_device_can_delete_an_original_that_was_missing_earlier(tmp_path: Path) -> None:
    project, changes = create(tmp_path / "project", "best.pt"), tmp_path / "changes"
    pool = CopyPool(tmp_path / "copies", plan_of(project).entries)
    (project / "best.pt").unlink()
    copy = pool.acquire(changes, is_pinned=False)
    create(project, "best.pt")
    copy.load(changes)
    (own := Path(f"{copy.root}{project}/best.pt")).unlink()
    copy.save()
    copy.load(changes)
    assert not own.exists()


def test_a_copy_that_cannot_be_created_names_the_fix(tmp_path: Path) -> None:
    pool = CopyPool(create(tmp_path, "file") / "file" / "copies", {})
    with pytest.raises(RoostError, match="--state on another disk"):
        pool.acquire(None, is_pinned=False)


def test_a_process_moves_into_its_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    project = create(tmp_path / "project", "src/train.py")
    copy = CopyPool(tmp_path / "copies", plan_of(project).entries).acquire(None, is_pinned=False)
    layout = json.dumps({"folder": str(project), "copied": [str(project)]})
    monkeypatch.setattr(os, "environ", {COPY_VARIABLE: str(copy.root), LAYOUT_VARIABLE: layout})
    monkeypatch.setattr(sys, "argv", ["train.py", f"--out={project}/ckpt", "/elsewhere"])
    monkeypatch.setattr(sys, "path", ["", str(project), *sys.path])
    monkeypatch.chdir(project)
    own = Path(f"{copy.root}{project}")
    assert enter_copy(project / "src/train.py") == own / "src/train.py"
    assert Path.cwd() == own
    assert sys.argv[1:] == [f"--out={own}/ckpt", "/elsewhere"]
    assert sys.path[:2] == [f"{own}/src", str(own)]


@pytest.mark.parametrize(
    ("code", "folder"),
    [
        ("fl.data_folder('../data')", "../data"),
        ("ROOT = Path(__file__).resolve().parent.parent\ndata_folder(ROOT / 'scans')", "../scans"),
        ("fl.data_folder(os.path.join(os.path.dirname(__file__), 'a', 'b'))", "a/b"),
        ("p.add_argument('--data-dir', default='x')\nfl.data_folder(args.data_dir)", "x"),
        ("p.add_argument('--given', default='x')\nfl.data_folder(alone=args.given)", "y"),
        ("a = a\nfl.data_folder(a)", None),
    ],
)
def test_declared_folders_are_found_in_the_code(code: str, folder: str | None) -> None:
    sources = Sources("a.py", {"a.py": code.encode()})
    assert declared_folders(sources, ["--given=y"]) == {folder} - {None}


@pytest.mark.parametrize(
    ("gigabytes", "free", "copies", "expected"),
    [
        ("4", 10**10, 4, None),
        ("0.0002", 10**10, 1, "over 1 files, most in scans. Declare it with `fl.data_folder("),
        ("0.001", 10**10, 1, "move it away, or raise ROOST_COPY_GB (now 0.001)"),
        ("4", 10**6, 2, "move it away, pass --no-stay, or put --state on another disk"),
        ("0.01", 10**10, 100, "100 copies need"),
    ],
)
def test_excessive_copies_are_refused_with_the_fix(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    gigabytes: str,
    free: int,
    copies: int,
    expected: str | None,
) -> None:
    monkeypatch.chdir(create(tmp_path, "scans/a"))
    os.truncate("scans/a", 2 * 10**6)
    monkeypatch.setenv("ROOST_COPY_GB", gigabytes)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free))
    monkeypatch.setattr(copy_limits, "reflink", lambda *_: False)
    excess = copy_limits.find_excess(plan_of(tmp_path), copies, tmp_path, "pass --no-stay")
    assert excess is None if expected is None else expected in str(excess)
    monkeypatch.setenv("ROOST_COPY_GB", "lots")
    with pytest.raises(UsageError, match="ROOST_COPY_GB must be a positive number"):
        copy_limits.limit_gb()


def test_shared_writes_are_reported_once_and_changed_data_stops_the_run(tmp_path: Path) -> None:
    data, report, notes = create(tmp_path / "data", "x.csv"), tmp_path / "writes", []
    watch = ChangeWatch(report, [data], [tmp_path / "native.h5"], notes.append)
    for _ in range(2):
        WriteGuard({}, str(report)).check("/elsewhere/best.pt")
        (tmp_path / "native.h5").write_text("x")
        watch.check()
    assert len(notes) == 2
    assert str(notes[0]).startswith("warning: the script writes /elsewhere/best.pt, which all")
    with pytest.raises(PermissionError, match="since all devices share this data"):
        WriteGuard({"/": "allow", f"{data}/": "data"}, str(report)).check(f"{data}/x.csv")
    (data / "x.csv").write_text("")
    with pytest.raises(RoostError, match=r"x\.csv changed, but all devices share the data"):
        watch.check(is_last=True)


def contents(folder: Path) -> dict[Path, bytes]:
    """Return the content of each file below a folder."""
    return {path: path.read_bytes() for path, _ in walk(folder) if path.is_file()}


NEIGHBOR_WRITES = """
import importlib.util, os, shutil
from pathlib import Path
import numpy as np
import safetensors.numpy
h5py = importlib.util.find_spec("h5py") and importlib.import_module("h5py")
from roost.train.simulated.write_guard import guard_writes

guard_writes()
for file in (f"{os.pardir}/a/deep/best", Path("../b").resolve() / "best", "../c/latest", "../log"):
    with open(file, "a") as stream:
        stream.write("+")
Path("../d/new").write_text("new")
os.replace("../d/new", "../d/best")
os.remove("../d/old")
shutil.rmtree("../e", ignore_errors=True)
safetensors.numpy.save_file({"w": np.zeros(1)}, "../f/best")
if h5py:
    h5py.File("../h/best", "w").close()
os.chdir("../g")
Path("best").write_text("g")
"""


def test_a_linked_neighbor_is_copied_on_its_first_write(tmp_path: Path) -> None:
    """The plan knows none of these paths, as if a configuration file had named them."""
    names = [f"{folder}/best" for folder in ("a/deep", *"bcdefgh")]
    lab = create(tmp_path / "lab", "project/train.py", "a/other", "d/old", "log", *names)
    create(lab, "a/cats/image")
    (lab / "c/latest").symlink_to("best")
    before, report = contents(lab), tmp_path / "writes"
    pool = CopyPool(tmp_path / "copies", plan_of(lab / "project").entries)
    for device, marks in (("one", "+"), ("two", "+"), ("one", "++")):
        copy = pool.acquire(tmp_path / "changes" / device, is_pinned=True)
        own, rules = Path(f"{copy.root}{lab}"), json.dumps({"rules": {}, "report": str(report)})
        (own / "project/train.py").write_text(
            NEIGHBOR_WRITES.replace("os.remove", "str") if marks == "++" else NEIGHBOR_WRITES
        )
        env = {**os.environ, COPY_VARIABLE: str(copy.root), RULES_VARIABLE: rules}
        subprocess.run([sys.executable, "train.py"], cwd=own / "project", env=env, check=True)
        assert contents(lab) == before
        for name in ("a/deep/best", "b/best", "c/best", "log"):
            assert (own / name).read_text() == name + marks
        assert (own / "a/other").read_text() == "a/other"
        assert [path.parent.name for path in (own / "a").rglob("image")] == ["cats"]
        assert [path.read_text() for path in (own / "d").iterdir()] == ["new"]
        assert not (own / "e").exists()
        assert b"F64" in (own / "f/best").read_bytes()
        assert (own / "g/best").read_text() == "g"
        copy.save()
        pool.release(copy)
    assert not report.exists()


def test_declared_data_may_be_inside_a_copied_neighbor(tmp_path: Path) -> None:
    lab = create(tmp_path / "lab", "project/train.py", "sets/mnist/raw/x", "sets/notes")
    plan = CopyPlan([lab / "sets/mnist"], (), 99)
    plan.copy_folder(lab / "project", ())
    plan.finish([lab / "sets"], {})
    copy = CopyPool(tmp_path / "copies", plan.entries).acquire(None, is_pinned=False)
    assert copied(plan) == {"train.py", "notes"}
    assert Path(f"{copy.root}{lab}/sets/mnist/raw/x").readlink() == lab / "sets/mnist/raw/x"


def test_a_large_neighbor_is_not_data(tmp_path: Path) -> None:
    lab = create(tmp_path, "project/train.py", "store/best.pt")
    os.truncate(lab / "store/best.pt", 500 * 10**6)
    (lab / "project/ckpt").symlink_to(lab / "store")
    plan = plan_of(lab / "project")
    assert (copied(plan), plan.data, plan.linked) == ({"train.py"}, [], [lab / "store"])


def test_a_changed_original_is_reported_until_the_last_check(tmp_path: Path) -> None:
    project, notes = create(tmp_path / "project", "best.h5", "data/x.csv"), []
    originals = [project / "best.h5"]
    watch = ChangeWatch(tmp_path / "writes", [project / "data"], (), notes.append, originals)
    (project / "best.h5").write_text("")
    watch.check(is_last=True)
    assert [str(note).split(",")[0] for note in notes] == [f"warning: your {originals[0]} changed"]
    create(project, "data/model.safetensors")
    watch.check(is_last=True)
