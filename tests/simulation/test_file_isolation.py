"""Simulated devices have their own files without privileges or mounts (PROG-099, PROG-100)."""

import json
import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.train.weights.model_files import read_model

from tests.support.platforms import linux_only
from tests.support.restricted_user import OTHER_GROUP, as_ordinary_user
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, linux_only]

CHECKPOINTS = """
import os, sys, tempfile
from pathlib import Path
import numpy as np
import roost.train as fl

here = Path(__file__).resolve().parent
mine = fl.shard(np.load(fl.data_folder("../data") / "x.npy")).sum()
model = {"w": np.zeros(2)}
for _ in fl.rounds(model, samples=1):
    for file in ("best.npy", here / "ckpt/best.npy", "latest.npy", sys.argv[1]):
        np.save(file, np.load(file) * 2 + mine)
        model["w"][0] += np.load(file) * mine
    with open("large.pt", "r+b") as large:
        model["w"][1] += large.read(1)[0]
        large.seek(0)
        large.write(bytes([int(mine)]))
    if os.path.exists("stale"):
        os.remove("stale")
        model["w"][1] += 1000
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "scratch").touch()
"""


def roost_try(
    root: Path, folder: str, *arguments: object, mounts: str = "denied"
) -> subprocess.CompletedProcess[str]:
    """Simulate two devices for two rounds as an ordinary user."""
    command = [sys.executable, "-m", "roost.cli", "try", "--python", sys.executable]
    command += ["--devices=2", "--rounds=2"]
    return subprocess.run(
        [*as_ordinary_user(root, mounts=mounts), *command, *map(str, arguments)],
        cwd=root / folder, capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False,
    )  # fmt: skip


def stamps(folder: Path) -> dict[Path, tuple[int, int]]:
    """Return the size and modification time of the user's files."""
    files = (path for path in folder.rglob("*") if path.is_file() and ".roost" not in path.parts)
    return {file: (file.stat().st_size, file.stat().st_mtime_ns) for file in files}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "options"),
    [(10**4, "--no-stay"), pytest.param(500 * 10**6, "--stay", marks=pytest.mark.thorough)],
)
def test_checkpoints_stay_unchanged_and_the_model_is_the_same_as_with_mounts(
    tmp_path: Path, size: int, options: str
) -> None:
    """The script is not in the working directory, and one worker serves both devices."""
    project = tmp_path / "lab/project"
    for folder in (project / "src/ckpt", tmp_path / "lab/data", tmp_path / "lab/store"):
        folder.mkdir(parents=True)
    (project / "src/train.py").write_text(CHECKPOINTS)
    np.save(project / "../data/x.npy", [1, 2])
    for name in ("best", "src/ckpt/best", "../store/best", "given"):
        np.save(project / name, 1)
    (project / "latest.npy").symlink_to(tmp_path / "lab/store/best.npy")
    (project / "large.pt").write_bytes(bytes(size))
    (project / "stale").touch()
    before = stamps(tmp_path / "lab")
    for mounts in ("denied", "allowed"):
        done = roost_try(
            *(tmp_path, "lab/project", options, "--workers=1", "-o", tmp_path / mounts),
            *("src/train.py", "--", project / "given.npy"),
            mounts=mounts,
        )
        assert done.returncode == 0, done.stderr
        assert "warning" not in done.stderr
        assert stamps(tmp_path / "lab") == before
        assert read_model(tmp_path / mounts)["w"].tolist() == [4 * (3 + 8 + 7 + 20) / 2, 1001.5]
        assert np.load(project / ".roost/try/written/proplet-2/best.npy") == 10
        assert not (project / ".roost/try/work/copies").exists()


SAVES = """
import numpy as np
import roost.train as fl

fl.cache
data = fl.data_folder("data")
with fl.round({"w": np.zeros(1)}, samples=1):
    SAVE
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a user a second group")
def test_script_saves_into_a_folder_of_another_group(tmp_path: Path) -> None:
    """An overlay in a user namespace cannot copy that folder."""
    (tmp_path / "project/ckpt").mkdir(parents=True)
    os.chown(tmp_path / "project/ckpt", 0, OTHER_GROUP)
    shared = tmp_path / "shared.npy"
    saves = f"np.save('ckpt/best.npy', 1); np.save({str(shared)!r}, 1)"
    (tmp_path / "project/train.py").write_text(SAVES.replace("SAVE", saves))
    done = roost_try(tmp_path, "project", "train.py", mounts="allowed")
    assert done.returncode == 0, done.stderr
    assert not any((tmp_path / "project/ckpt").iterdir())
    assert done.stderr.count(f"warning: the script writes {shared}, which all devices share") == 1


@pytest.mark.parametrize(
    ("save", "error"),
    [
        ("open('ROOT/best.pt', 'w')", "may not change your own ROOT/best.pt; use a path that is"),
        pytest.param(
            "from safetensors.numpy import save_file; save_file({}, 'ROOT/best.pt')",
            "may not change your own ROOT/best.pt",
            marks=pytest.mark.thorough,
        ),
        pytest.param(
            "open(data / 'x.csv', 'a')",
            "may not change ROOT/data/x.csv, since all devices share this data",
            marks=pytest.mark.thorough,
        ),
        pytest.param(
            "import os; os.system('echo >> data/x.csv')",
            "ROOT/data/x.csv changed, but all devices share the data in ROOT/data",
            marks=pytest.mark.thorough,
        ),
    ],
    ids=["original", "safetensors", "data", "subprocess"],
)
def test_a_write_to_an_original_stops_the_run(tmp_path: Path, save: str, error: str) -> None:
    project = tmp_path / "project"
    (project / "data").mkdir(parents=True)
    for name in ("best.pt", "data/x.csv"):
        (project / name).write_text("mine")
    (project / "train.py").write_text(SAVES.replace("SAVE", save.replace("ROOT", str(project))))
    done = roost_try(tmp_path, "project", "train.py")
    assert done.returncode == 1
    assert error.replace("ROOT", str(project)) in done.stderr
    assert (project / "best.pt").read_text() == "mine"
    assert "system" in save or (project / "data/x.csv").read_text() == "mine"


NEIGHBORS = """
import json, os
import numpy as np
import roost.train as fl

mine = fl.shard(np.load(fl.data_folder("../sets/mnist") / "x.npy")).sum()
settings = json.load(open("settings.json"))
model = {"w": np.zeros(1)}
with fl.round(model, samples=1):
    for file in (settings["save"], "../large/best.npy"):
        np.save(file, np.load(file) * 2 + mine)
        model["w"] += np.load(file)
    os.system(settings["command"])
"""


@pytest.mark.thorough
def test_neighbors_stay_unchanged_and_a_native_write_is_reported(tmp_path: Path) -> None:
    lab = tmp_path / "lab"
    for name, value in (("sets/mnist/x", [1, 2]), ("ckpt/best", 1), ("large/best", 1), ("p/h", 0)):
        (lab / name).parent.mkdir(parents=True)
        np.save(lab / name, value)
    os.truncate(lab / "large/best.npy", 500 * 10**6)
    (lab / "p/train.py").write_text(NEIGHBORS)
    settings = {"save": "../ckpt/best.npy", "command": f"echo >> {lab}/p/h.npy"}
    (lab / "p/settings.json").write_text(json.dumps(settings))
    before = stamps(lab)
    done = roost_try(tmp_path, "lab/p", "-o", "../sets/mnist/model", "train.py")
    assert done.returncode == 0, done.stderr
    assert read_model(lab / "sets/mnist/model")["w"].tolist() == [3 + 4 + 7 + 10]
    assert {file.name for file, _ in stamps(lab).items() ^ before.items()} == {"h.npy", "model"}
    assert done.stderr.count("warning") == 1
    assert f"warning: your {lab}/p/h.npy changed" in done.stderr
