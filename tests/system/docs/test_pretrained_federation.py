"""A proplet and two browsers fine-tune real pretrained models as well as PyTorch does.

They use secure aggregation and default settings. Each device has a class that the others lack.
"""

import csv
import itertools
import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import pytest
from roost.site.state_dir import StateDir

from tests.support.built_pages import ROOT
from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.pretrained import require
from tests.system.browser.conftest import Phone
from tests.system.browser.webdriver import missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough]

VISION = ROOT / f".venv/vision/lib/python3.{sys.version_info.minor}/site-packages"
ROUNDS = 3
CLASS_COUNTS = ((8, 0, 0, 2), (0, 8, 0, 3), (0, 0, 8, 3))
TOPICS = {
    "food": "pasta,a crème brûlée,soup,fresh bread,curry,salad,cheese,pancakes,sushi,a stew",
    "sport": "tennis,the marathon,rugby,a penalty kick,golf,rowing,boxing,hockey,skiing,judo",
    "music": "the violin,jazz,an opera,drums,a choir,the piano,Mozart,a guitar solo,rap,a flute",
    "money": "a loan,taxes,my $1200 rent,interest rates,a bank,debt,wages,savings,a bill,cash",
}
PHRASES = ("Tell me about {}.", "What's new with {}?", "I read about {} today", "{}, again!")
# Without a GPU, drawing the page's spinner takes more CPU time than training.
STOP_ANIMATIONS = "document.styleSheets[0].insertRule('* { animation: none !important }')"


def make_texts():
    """Return the samples of each class, with those for training first."""
    return {
        label: [phrase.format(topic) for phrase in PHRASES for topic in topics.split(",")]
        for label, topics in TOPICS.items()
    }


def write_photos(folder):
    """Return the paths of random crops from four regions of scikit-learn's two photos."""
    temple, flower = require("sklearn.datasets").load_sample_images().images
    regions = {
        "temple": temple[:, :320], "lake": temple[:, 320:],
        "flower": flower[80:380, 160:460], "leaves": flower[:, 440:],
    }  # fmt: skip
    random, paths = np.random.default_rng(0), {label: [] for label in regions}
    for (label, pixels), index in itertools.product(regions.items(), range(21)):
        top, left = random.integers(np.subtract(pixels.shape[:2], (135, 180)))
        crop = require("PIL.Image").fromarray(pixels[top : top + 135, left : left + 180])
        paths[label].append(str(folder / f"{label}-{index}.jpg"))
        crop.resize((640, 480)).save(paths[label][-1])
    return paths


def partition(samples):
    """Return the labeled samples of each device, and the remaining ones as the test set."""
    devices = [
        [
            (samples[label].pop(0), label)
            for label, count in zip(samples, counts, strict=True)
            for _ in range(count)
        ]
        for counts in CLASS_COUNTS
    ]
    return devices, [(sample, label) for label in samples for sample in samples[label]]


def write_table(path, samples):
    with path.open("w", encoding="utf-8", newline="") as file:
        csv.writer(file).writerows([("text", "label"), *samples])
    return [path, "--text", "text"]


def write_class_folders(folder, samples):
    for path, label in samples:
        (folder / label).mkdir(parents=True, exist_ok=True)
        shutil.copy(path, folder / label)
    return [folder]


def enter_samples(phone, kind, samples):
    for count, (sample, label) in enumerate(samples, 1):
        phone.fill(f"{kind}-label", label)
        if kind == "text":
            phone.fill("text-new", sample)
            phone.browser.click("text-add")
        else:
            phone.choose_files("photo-files", [Path(sample)])
        phone.await_text("data-text", f"{count} {kind}")


@pytest.mark.parametrize(
    ("kind", "source"),
    [("text", "sentence-transformers/all-MiniLM-L6-v2"), ("photo", "timm/resnet18.a1_in1k")],
    ids=["minilm", "resnet"],
)
def test_accuracy_is_within_two_points_of_pytorch(kind, source, tmp_path, monkeypatch):
    if (
        lacking := missing_requirement("chromium")
        or missing_requirement("webkit")
        or (not VISION.is_dir() and "make vision")
    ):
        pytest.skip(f"SKIPPED LOUDLY: run `{lacking}`")
    monkeypatch.setenv("ROOST_PHONE_PORT", str(free_port()))
    monkeypatch.setenv("ROOST_PHONE_TRUST_PORT", "0")
    environment = os.environ | ({"PYTHONPATH": str(VISION)} if kind == "photo" else {})

    def python(*args, stdin=""):
        return subprocess.run(
            [sys.executable, "-P", *map(str, args)], cwd=tmp_path, env=environment, input=stdin,
            stdout=subprocess.PIPE, text=True, check=True,
        ).stdout  # fmt: skip

    def roost(command, *args):
        return python("-m", "roost.cli", *command.split(), *args)

    samples = make_texts() if kind == "text" else write_photos(tmp_path)
    classes, (devices, test) = list(samples), partition(samples)
    if kind == "text":
        train_args = [*write_table(tmp_path / "train.csv", devices[0]), "--label", "label"]
        test_args = write_table(tmp_path / "test.csv", test)
    else:
        train_args = write_class_folders(tmp_path / "train", devices[0])
        test_args = [path for path, _ in test]

    with ExitStack() as stack:
        network = ("--port", free_port(), "--listen", f"127.0.0.1:{free_port()}", "--phones")
        stack.enter_context(up(StateDir.at(tmp_path / ".roost"), "--proplets", 1, *network))
        roost(f"model init --pretrained {source} --model tuned --classes", ",".join(classes))
        roost("data import --model tuned --dataset own --on proplet-1", *train_args)
        phones = []
        for engine, own_samples in zip(("chromium", "webkit"), devices[1:], strict=True):
            browser = stack.enter_context(running(engine, tmp_path / engine, simd=False))
            invitation = roost(f"phone invite {engine} --model tuned --dataset own --json")
            browser.open(json.loads(invitation)["link"])
            browser.run(STOP_ANIMATIONS)
            browser.click("start")
            phones.append(phone := Phone(browser, None, engine))
            phone.plug_in()
            enter_samples(phone, kind, own_samples)
        assert roost("phone list").count("no SIMD") == 1
        roost(f"experiment start --model tuned --dataset own --rounds {ROUNDS} --update-type sum")
        for phone in phones:
            phone.await_text("trial-text", f"version {ROUNDS}")
        _, *rows = csv.reader(roost("model predict --model tuned", *test_args).splitlines())

    job = {"source": source, "classes": classes, "devices": devices, "test": test, "rounds": ROUNDS}
    reference = ROOT / "tests/support/pretrained_reference.py"
    expected = np.array(json.loads(python(reference, stdin=json.dumps(job))))
    labels = np.array([classes.index(label) for _, label in test])
    predicted = np.array([classes.index(row[1]) for row in rows])
    accuracy, baseline = np.mean(predicted == labels), np.mean(expected.argmax(1) == labels)
    error = np.abs([float(row[2]) for row in rows] - expected[range(len(test)), predicted]).mean()
    print(f"accuracy {accuracy:.3f}, PyTorch {baseline:.3f}, probabilities differ by {error:.3f}")
    assert baseline > 0.75
    assert accuracy == pytest.approx(baseline, abs=0.02)
    assert error < 0.02
