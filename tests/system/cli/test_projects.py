"""The guide to projects, on three enrolled devices with a loopback package index."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psutil
import pytest
from roost.client import WaitTimeoutError, connect
from roost.client.mqtt.connection import BrokerConnection
from roost.client.projects.packing import Project
from roost.client.state.queries import model_index
from roost.site.broker_config.mosquitto import find_mosquitto
from safetensors.numpy import load_file

from tests.support.cli import Roost
from tests.support.enrolled_devices import await_online, command, json_result, proplet, up
from tests.support.package_index import serve_index, write_files
from tests.support.ports import free_port
from tests.support.secured_broker import WORKLOADS
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed"),
]
DEVICES = ("north", "south", "west")
TRAIN = """\
import alpha, torch
import roost.train as fl
from study.settings import STEP

model = torch.nn.Linear(1, 1, bias=False)
model.weight.data.zero_()
with fl.round(model, samples=1):
    model.weight.data += STEP
    torch.save(model.state_dict(), "last.pt")
"""
REPORT = """\
import alpha, os, signal, sys
assert not sys.flags.hash_randomization
print(alpha.VERSION, os.environ["ROOST_PROJECT_DIGEST"], os.listdir(os.environ["ROOST_DATA"]))
open("main.py", "w").close()
if sys.argv[1:] == ["wait"]:
    signal.pause()
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    root = tmp_path_factory.mktemp("projects")
    at = ["--state", root / "state"]
    listen = ["--listen", f"127.0.0.1:{free_port(others=2)}", "--host", "127.0.0.1"]
    with ExitStack() as stack:
        index = stack.enter_context(serve_index(root / "index"))
        for name in ("alpha", "torch", "numpy", "msgpack", "safetensors", "scikit-learn"):
            index.add(name, "99.0")
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("UV_DEFAULT_INDEX", index.url)
        patch.setenv("UV_CACHE_DIR", str(root / "uv"))
        stack.enter_context(
            up(*at, "--proplets", 0, "--port", free_port(), *listen, "--workloads", WORKLOADS)
        )
        for name in DEVICES:
            invitation = json_result("device", "invite", name, *at)["line"]
            json_result("device", "join", invitation, "--dir", root / name)
            write_files(root / name, {"data/scans/1.txt": ""})
            with (root / name / "proplet.env").open("a") as settings:
                settings.write(f"ROOST_PACKAGE_INDEX={index.url}\n")
            stack.enter_context(proplet(root / name / "proplet.env"))
        await_online(DEVICES[-1], *at)
        yield root


@contextmanager
def request(site: Path, waiting: str, *args: object) -> Iterator[list[str]]:
    """Run a command, which waits for owners during the block and must then succeed."""
    lines: list[str] = []
    with command(*args, "--state", site / "state") as process:
        try:
            while f"{waiting}: awaiting the owner's approval" not in "".join(lines):
                lines.append(process.stdout.readline())
                assert lines[-1], "".join(lines)
            yield lines
            lines += process.stdout
            assert process.wait(DEADLINE_S) == 0, "".join(lines)
        finally:
            process.kill()


def review_and_approve(roost: Roost, device: Path, *options: object) -> str:
    review = roost("program", "review", "--dir", device)
    approved = roost("program", "approve", "--dir", device, *options)
    assert approved.code == 0, approved
    return review.out


def test_pytorch_project_is_reviewed_trained_edited_and_withdrawn(site: Path, roost: Roost) -> None:
    """PROJ-006, PROJ-014, PROJ-030."""
    pytest.importorskip("torch")
    files = {
        "train.py": TRAIN,
        "src/study/settings.py": "STEP = 1\n",
        "requirements.txt": "torch\nalpha",
        "settings/model.json": "{}",
    }
    client, start = connect(state=site / "state"), ("experiment", "start", "./study", "--rounds", 2)
    write_files(Path("study"), files)
    with request(site, ", ".join(DEVICES), *start) as output:
        for name in DEVICES:
            review_and_approve(roost, site / name, "--python", sys.prefix, "--add-missing")
    assert "study_v2 from 3 updates" in "".join(output)
    assert "no dataset" not in "".join(output)
    assert "runs without settings/model.json" in output[-1]
    (stored,) = (n for n in client.experiments()[0].notices if n.code == "left_out")
    assert stored.text in output[-1]

    write_files(Path("study"), {"src/study/settings.py": "STEP = 10\n"})
    with request(site, ", ".join(DEVICES), *start, "--at-least", 2) as output:
        for name in DEVICES[:2]:
            review = review_and_approve(roost, site / name).splitlines()
            assert [line for line in review if line.startswith(("+", "-"))] == [
                "-STEP = 1",
                "+STEP = 10",
            ]
    assert "study_v4 from 2 updates" in "".join(output)
    list(client.experiments.start(project="./study", rounds=1, participants=DEVICES, k=2).watch())
    history = roost("model", "list", "--state", site / "state").out
    versions = roost("program", "list", "--json", "--dir", site / "north").json
    assert [version["digest"][:12] in history for version in versions] == [True, True]
    assert client.models.pull(name="study")["weight"].item() == 32

    north = ("--dir", site / "north")
    with client.wire() as wire:
        (packages,) = model_index(wire).models["study"].versions[-1].code.packages
    assert f"packages {packages[:12]} on north" in roost("program", "review", "study", *north).out
    experiment = roost("program", "files", "--json", *north).json[0]["experiment"]
    assert roost("program", "files", experiment, "--output", "saved", *north).code == 0
    assert Path("saved/north/project/last.pt").exists()

    python = str(site / "north/state/projects")
    warm = [
        p
        for p in psutil.process_iter(["cmdline"])
        if "".join(p.info["cmdline"] or ()).startswith(python)
    ]
    assert warm
    assert roost("program", "remove", "study", "--dir", site / "north").code == 0
    assert psutil.wait_procs(warm, DEADLINE_S)[1] == []


@pytest.mark.thorough
def test_task_project_with_trust_and_a_data_policy(site: Path, roost: Roost) -> None:
    """PROJ-013, PROJ-015, PROG-015."""
    client, west = connect(state=site / "state"), ("--dir", site / "west")
    write_files(Path("report"), {"main.py": REPORT, "requirements.txt": "alpha"})
    write_files(Path("report"), {"parameters.json": "{}"})
    run = (
        "task",
        "run",
        "./report",
        "--on",
        "west",
        "--dataset",
        "scans",
        "--state",
        site / "state",
    )
    task = {"proplet": "west", "mounts": ["scans"]}
    assert roost("program", "trust", "site", *west).code == 0
    with pytest.raises(WaitTimeoutError, match="0 of 1 devices ready"):  # It is not signed.
        client.tasks.launch(Project("report", approval_timeout_s=0), **task)
    first = roost(*run)
    digest = roost("program", "review", "report", "--json", *west).json[0]["digest"]
    assert f"99.0 {digest} ['scans']" in first.out, first
    assert "runs without parameters.json" in first.err.splitlines()[-1]

    allow = (
        "data",
        "allow",
        "--file",
        site / "west/data/mounts.toml",
        "--dataset",
        "scans",
        "--topic",
        "#",
        "--reports",
    )
    assert roost(*allow, "--image", "program:report").code == 0
    assert "data_refused" in str(roost(*run))
    assert roost(*allow, "--image", digest).code == 0
    assert digest in roost(*run).out  # The first run's change to main.py is gone.

    states = client.tasks.watch(client.tasks.launch("./report", args=["wait"], **task).task_id)
    next(state for state in states if state.state == "running")
    assert roost("program", "distrust", "site", *west).code == 0
    assert "withdrawn by the device's owner" in list(states)[-1].message
    roost("program", "remove", "report", *west)
    assert "west: rejected by the owner" in roost(*run).err


@pytest.mark.thorough
def test_late_approval_and_secure_aggregation_on_guarded_data(site: Path, roost: Roost) -> None:
    """CODE-004: the history names the project even if nothing but masked values leaves a device."""
    script = (
        "import numpy, roost.train as fl\nw = numpy.zeros(1)\nwith fl.round([w], samples=1): w += 1"
    )
    write_files(Path("masked"), {"fit.py": script, "requirements.txt": ""})
    client, at = connect(state=site / "state"), ("--state", site / "state")
    start = ("experiment", "start", "./masked", "--dataset", "notes")
    for name in DEVICES:
        write_files(site / name, {"data/notes/1.txt": ""})
    assert (
        roost(*start, "--id", "open", "--at-least", 2, "--rounds", 1000, "--detach", *at).code == 0
    )
    experiment = client.experiments("open")
    assert any(
        state.waiting.devices == dict.fromkeys(DEVICES, "pending") for state in experiment.watch()
    )
    for name in DEVICES[:2]:
        review_and_approve(roost, site / name, "--python", sys.prefix)
    assert any(hasattr(event, "verdicts") for event in experiment.watch())
    review_and_approve(roost, site / "west", "--python", sys.prefix)
    assert any("west" in getattr(event, "verdicts", ()) for event in experiment.watch())
    experiment.stop()
    list(experiment.watch())

    digest = roost("program", "review", "masked", "--json", "--dir", site / "west").json[0][
        "digest"
    ]
    for name in DEVICES:
        rules = site / name / "data/mounts.toml"
        assert (
            roost(
                "data",
                "allow",
                "--file",
                rules,
                "--dataset",
                "notes",
                "--image",
                digest,
                "--sum-of",
                3,
            ).code
            == 0
        )
    summed = roost(*start, "--rounds", 1, "--update-type", "sum", *at)
    assert summed.code == 0, summed
    with client.wire() as wire:
        (variant,) = model_index(wire).models["masked"].versions[-1].code.variants
    assert (f"sha256:{variant.project}", variant.sources) == (digest, None)


@pytest.mark.thorough
def test_owner_runs_a_project_with_two_ranks(site: Path, roost: Roost) -> None:
    """PROJ-007."""
    pytest.importorskip("torch")
    script = """\
import torch, roost.train as fl
torch.distributed.init_process_group("gloo")
model = torch.nn.Linear(1, 1, bias=False)
with fl.round(model, samples=2):
    torch.distributed.all_reduce(model.weight.data.fill_(1))
torch.distributed.destroy_process_group()
"""
    write_files(Path("ranked"), {"fit.py": script, "requirements.txt": "torch"})
    with request(site, "south", "experiment", "start", "./ranked", "--on", "south", "--rounds", 1):
        review_and_approve(roost, site / "south", "--python", sys.prefix, "--ranks", 2)
    assert connect(state=site / "state").models.pull(name="ranked")["weight"].item() == 2


@pytest.mark.thorough
def test_experiment_without_a_dataset_never_trains_on_packed_data(site: Path, roost: Roost) -> None:
    """PROG-095."""
    script = """\
import numpy, roost.train as fl
step, weights = int((fl.data_folder("sample") / "step.txt").read_text()), numpy.zeros(1)
print("step", step)
with fl.round([weights], samples=1):
    weights += step
"""
    settings = 'tool.roost.include = ["sample/step.txt"]'
    write_files(
        Path("sampled"), {"fit.py": script, "sample/step.txt": "1", "pyproject.toml": settings}
    )
    write_files(site / "north", {"data/scans/step.txt": "7"})
    north, at = ("--dir", site / "north"), ("--state", site / "state")
    start = ("experiment", "start", "./sampled", "--on", "north", "--rounds", 1, *at)
    assert roost("program", "trust", "site", "--python", sys.prefix, *north).code == 0
    try:
        without_model = roost(*start)
        trained = roost(*start, "--dataset", "scans")
        with_model = roost(*start)
        task = roost("task", "run", "./sampled", "--on", "north", "--dataset", "scans", *at)
    finally:
        roost("program", "distrust", "site", *north)
    for failed in (without_model, with_model):
        assert failed.code != 0
        assert "warning: there is no dataset 'train' on north" in failed.out + failed.err
        assert "add --dataset NAME" in failed.out + failed.err
    assert trained.code == 0, trained
    assert "no dataset" not in trained.out + trained.err
    (weights,) = connect(state=site / "state").models.pull(name="sampled").values()
    assert weights.item() == 7
    assert "step 7" in task.out, task


ARGUMENTS = """\
import argparse, huggingface_hub, numpy as np
import roost.train as fl

parser = argparse.ArgumentParser()
parser.add_argument("--head", required=True)
parser.add_argument("--lr", type=float, default=100)
lr = parser.parse_args().lr
base = float(open(huggingface_hub.hf_hub_download("lab/tiny", "config.json")).read())
base += float(open("weights/base.pt").read())
model = {"w": np.zeros(1, np.float32)}
fl.evaluate(lambda: {"loss": abs(float(model["w"][0]) - 2)}, samples=1)
with fl.round(model, samples=1):
    model["w"] += lr * base
"""
DECLARATIONS = """\
[tool.roost]
args = ["--head", "linear"]
models = ["lab/tiny"]
large_files = ["weights/*.pt"]

[tool.roost.vary]
"--lr" = { min = 0, max = 1 }
"""


def test_arguments_and_base_model_need_one_review(
    site: Path, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROJ-050, PROJ-060, PROJ-061."""
    constants, commit = pytest.importorskip("huggingface_hub.constants"), "a" * 40
    write_files(
        Path("hub/models--lab--tiny"), {"refs/main": commit, f"snapshots/{commit}/config.json": "3"}
    )
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(Path("hub").absolute()))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    write_files(
        Path("tuned"),
        {"train.py": ARGUMENTS, "pyproject.toml": DECLARATIONS, "weights/base.pt": "5"},
    )
    client, grid = connect(state=site / "state"), ("--vary", "lr=0.125,0.25", "--rounds", 1)
    local = ("./tuned", "--devices", 1, "--python", sys.executable, "--state", "simulated")
    real = ("./tuned", "--dataset", "scans", "--on", "south", "--state", site / "state")

    tried = roost(
        "try",
        *local,
        "--rounds",
        1,
        "-o",
        "w.safetensors",
        "--hyperparams",
        '{"rate": 1}',
        "--",
        "--lr",
        0.5,
    )
    assert tried.code == 0, tried
    assert "ignores rate" in tried.err
    assert "fails without huggingface-hub" in tried.out + tried.err  # The owner provides it below.
    assert (tried.out + tried.err).count("real device") == 1
    start = ("experiment", "start", *real, "--rounds", 1, "--id", "tuned-1")
    assert roost(*start, "--detach", "--", "--lr", 0.5).code == 0
    with request(site, "south", "experiment", "watch", "tuned-1"):
        review = review_and_approve(roost, site / "south", "--python", sys.prefix)
    for text in (
        "train.py --head linear",
        "--lr (a number from 0",
        "model lab/tiny",
        "+weights/base",
    ):
        assert text in review
    assert client.models.pull(name="tuned")["w"] == load_file("w.safetensors")["w"] == 4
    assert roost(*start, "--", "--lr", 0.5).code == 0
    assert "hyperparams" in roost(*start, "--", "--lr", 1).err

    uploads, upload = [], BrokerConnection.upload_blob
    monkeypatch.setattr(
        BrokerConnection,
        "upload_blob",
        lambda *a, **k: uploads.append(a[1].name) or upload(*a, **k),
    )
    for lr in (0.25, 1):  # Single rounds would otherwise share a process.
        started = client.rounds.start(
            project="./tuned", args=["--lr", lr], data="scans", participants="south"
        )
        list(client.rounds.watch(started))
    assert client.models.pull(name="tuned")["w"] == 14
    assert set(uploads) == {"tuned"}
    for target in (local, real):
        assert "must be a number from 0" in roost("tune", *target, "--vary", "lr=1,2").err
        tuned = roost("tune", *target, *grid, "--json")
        assert [row.get("best loss") for row in tuned.json if "lr" in row] == [0, 1], tuned


@pytest.mark.thorough
def test_pretrained_model_loads_without_a_network(site: Path, roost: Roost) -> None:
    """PROJ-060."""
    pytest.importorskip("transformers")
    name = "sentence-transformers/all-MiniLM-L6-v2"
    script = f"""\
from transformers import AutoModel, AutoTokenizer
import sys
tokens = AutoTokenizer.from_pretrained(sys.argv[1])("a hen", return_tensors="pt")
print(AutoModel.from_pretrained({name!r})(**tokens)[0].shape)
"""
    write_files(
        Path("embed"), {"main.py": script, "pyproject.toml": f"[tool.roost]\nmodels = [{name!r}]"}
    )
    run = ("task", "run", "./embed", "--on", "south")
    with request(site, "south", *run, name) as output:
        review_and_approve(roost, site / "south", "--python", sys.prefix)
    assert "[1, 4, 384]" in "".join(output)
    unlisted = roost(*run, "lab/other", "--state", site / "state")
    assert "list any other model or revision under `models`" in unlisted.out + unlisted.err
