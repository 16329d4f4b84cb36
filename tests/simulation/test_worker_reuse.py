"""Reused workers, `@fl.cache` and forks after loading give the tensors of fresh processes."""

from pathlib import Path

import pytest
from roost.client.errors import RoostError
from roost.simulation import Run, simulate

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("in_tmp_path")]

HEADER = """
import os, random, time
import numpy as np
import roost.train as fl

def count(event):
    with open(os.environ["COUNTS_CACHE"] + "/" + event, "a") as file:
        file.write("x")
"""
ROUND = """
model = {"w": np.zeros(np.shape(step) or 1)}
with fl.round(model, samples=1):
    model["w"] += step
"""


@pytest.fixture
def counts(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a folder that all devices share, in which scripts count events."""
    monkeypatch.setenv("COUNTS_CACHE", str(folder := tmp_path_factory.mktemp("counts")))
    return folder


def run(body: str, *, isolate: bool = False) -> Run:
    """Simulate a script that computes `step`, on one worker."""
    Path("train.py").write_text(HEADER + body + ROUND)
    return simulate("train.py", devices=3, rounds=3, workers=1, isolate=isolate)


TRAPS = """
import helper

@fl.cache
def load():
    count("load")
    return {"x": np.arange(3000.0), "names": [], "noise": np.random.rand()}

@fl.cache
def load_by_global():
    return np.full(1, index + helper.offset())

@fl.cache
def load_shard():
    return fl.shard(np.arange(9.0))

generator = np.random.default_rng(0)

@fl.cache
def draw():
    return generator.random()

data = load()
index, total = fl.partition()
data["x"] += index + 1
data["names"].append(index)
helper.calls.append(fl.round_number())
os.environ["SEEN"] = os.environ.get("SEEN", "") + "x"
step = np.array([
    index * total, data["x"][5], len(data["names"]), len(helper.calls), len(os.environ["SEEN"]),
    data["noise"], np.random.rand(), load_by_global()[0], load_shard()[0], draw(), draw(),
])
"""


@pytest.mark.parametrize("preloads", ["1", "0"], ids=["forked", "spawned"])
def test_nothing_leaks_between_clients(
    preloads: str, counts: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """PROG-077, PROG-078: mutation, globals, random numbers and client-specific loaders."""
    Path("helper.py").write_text("calls = []\ndef offset(): return sum(calls)")
    with monkeypatch.context() as patch:
        patch.setenv("ROOST_IMPORT_AHEAD", preloads)
        reused = run(TRAPS).model["w"]
    notes = capsys.readouterr().err
    assert "fresh process" not in notes
    assert "cannot cache load_shard(), because it depends on the client" in notes
    assert "cannot cache draw(), because it changes" in notes
    assert (counts / "load").read_text() == "xxx"  # Version 0, the worker and the spot check.
    assert reused[:5].tolist() == [9, 21, 3, 3, 3]
    assert reused.tobytes() == run(TRAPS, isolate=True).model["w"].tobytes()


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ("step = np.leak = getattr(np, 'leak', 0) + 1", "a reused one gave other tensors"),
        ("assert not hasattr(np, 'leak'); step = np.leak = 1", "it fails in a reused one"),
        ("step, np.log_file = 1, open('log', 'a')", "log open"),
        ("step = 1; os.spawnlp(os.P_NOWAIT, 'sleep', 'sleep', '99')", "leaves a child process"),
    ],
)
def test_unsafe_reuse_falls_back_with_a_reason(
    body: str, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """PROG-077."""
    assert run(f"fl.cache\n{body}").model["w"] == 3
    assert reason in capsys.readouterr().err


WRITER = """
import logging, multiprocessing

def shard_of_child():
    return int(os.environ["ROOST_SHARD"][0])

if __name__ == "__main__":
    fl.cache(count)("load")
    logging.basicConfig(filename="log", format="%(message)s")
    model = {"w": np.zeros(2)}
    with fl.round(model, samples=1):
        logging.warning(fl.partition()[0])
        model["w"][0] += sum(map(int, open("log")))
        if fl.round_number() == 2:
            with multiprocessing.get_context("forkserver").Pool(1) as pool:
                model["w"][1] = pool.apply(shard_of_child)
"""


def test_reused_worker_gives_each_device_its_own_files_and_processes(
    counts: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """PROG-077."""
    Path("train.py").write_text(HEADER + WRITER)
    assert simulate("train.py", devices=3, rounds=3, workers=1).model["w"].tolist() == [6, 2]
    assert "fresh process" not in capsys.readouterr().err
    assert (counts / "load").read_text() == "xxx"


def test_killed_worker_does_not_change_the_result(counts: Path) -> None:
    """PROG-070: the task is repeated, and a task that always kills its worker stops the run."""
    body = f"""
step, _ = fl.partition()[0], fl.cache
if (step, fl.round_number()) == (2, 2) and not os.path.exists("{counts}/killed"):
    count("killed")
    os.kill(os.getpid(), 9)
"""
    assert run(body).model["w"] == 3
    assert (counts / "killed").exists()
    with pytest.raises(RoostError, match="proplet-3 lost its worker 4 times"):
        run(body.replace("not os.path", "os.path"))


SLOW_LOADER = """
count("load")
time.process_time = lambda real=time.process_time: real() + 5  # Loading appears to be slow.
x = np.arange(9.0)
"""


def test_unchanged_script_is_forked_after_loading(
    counts: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """PROG-079."""
    body = SLOW_LOADER + "x += fl.shard(x)[0]\nstep = x + random.random() + np.random.rand()"
    forked = run(body).model["w"]
    assert "put `@fl.cache` above" in capsys.readouterr().err
    assert (counts / "load").read_text() == "xxxx"  # Version 0, timing, the server and its check.
    assert forked.tobytes() == run(body, isolate=True).model["w"].tobytes()


@pytest.mark.parametrize(
    "line",
    [
        "file = open(__file__)",
        "x += np.random.default_rng().random()",
        "os.makedirs('out', exist_ok=True)",
    ],
)
def test_loading_is_repeated_if_forks_would_differ(counts: Path, line: str) -> None:
    """PROG-079."""
    run(f"{SLOW_LOADER}{line}\nstep = fl.shard(x)")
    assert len((counts / "load").read_text()) > 3 * 3


@pytest.mark.usefixtures("counts")
def test_forked_devices_keep_their_own_files() -> None:
    """PROG-079: a device first writes a file in round 2, and loads it in round 3."""
    body = """
step = 10 * os.path.exists("mine")
if (fl.partition()[0], fl.round_number()) == (2, 2):
    open("mine", "w").close()
"""
    assert run(SLOW_LOADER + body).model["w"] == pytest.approx(10 / 3)


@pytest.mark.usefixtures("counts")
def test_cached_tensors_are_private_and_keep_their_views(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """PROG-078."""
    pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    body = """
import torch

class Data(torch.utils.data.Dataset):
    def __init__(self):
        super().__init__()
        self.x, self.transform = torch.ones(50, 100), lambda x: torch.sum(x)
        self.column = self.x[:, 1]

@fl.cache
def load():
    return torch.utils.data.random_split(range(9), [4, 5])[0], Data()

rows, data = load()
data.x.mul_(2)
step = float(data.transform(data.column)) + 0 * fl.shard(rows)[0]
"""
    assert run(body).model["w"] == 300
    assert "warning" not in capsys.readouterr().err


def test_cache_is_right_for_a_client_that_no_spot_check_covers(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """PROG-078: environment variables, imports inside the loader, and overlapping arrays."""
    Path("helper.py").write_text("site = 0")
    Path("lazy.py").write_text("size = 3000")
    body = """
import helper

@fl.cache
def by_environment():
    return int(os.environ["SITE"])

@fl.cache
def by_import():
    from helper import site
    return site

@fl.cache
def with_view():
    import lazy
    data = np.zeros(lazy.size)
    return data, data[:1000]

helper.site = 3 * (fl.partition()[0] == 1 and fl.round_number() == 2)
os.environ["SITE"] = str(helper.site)
data, train = with_view()
data += helper.site
step = np.array([by_environment(), by_import(), train[0]]) + 1
"""
    assert run(body).model["w"].tolist() == [4, 4, 4]
    assert "warning" not in capsys.readouterr().err
