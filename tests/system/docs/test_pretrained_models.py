"""The guide to pretrained models as printed, with a real broker and a real proplet.

In CI, a tiny random model stands in for MiniLM, in a directory with the same name.
"""

import json
import re
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.pretrained import require, save_text_model
from tests.support.tutorial import Page

from .test_privacy_budgets import Owner

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.extra]

ROOT = Path(__file__).parents[3]
PAGE = Page("../guides/training/pretrained-models.md")
SHELL = PAGE.commands
MESSAGES = {
    "card": ["my card was lost", "my card was stolen", "my card is declined", "my card was late"],
    "transfer": ["send money to Ann", "wire 50 to Tom", "move money to Bo", "send 12 to them"],
}


def write_data(folder):
    rows = [f"{text},{intent}\n" for intent, texts in MESSAGES.items() for text in texts]
    (folder / "messages.csv").write_text("text,intent\n" + "".join(rows))
    random = np.random.default_rng(0)
    for name, color in (("ripe", (200, 20, 20)), ("unripe", (20, 200, 20))):
        (folder / "photos" / name).mkdir(parents=True)
        for index in range(4):
            pixels = (color + random.integers(50, size=(30, 40, 3))).astype(np.uint8)
            require("PIL.Image").fromarray(pixels).save(folder / f"photos/{name}/{index}.png")


@pytest.fixture
def user(tmp_path):
    write_data(tmp_path)
    with up(StateDir.at(tmp_path / ".roost"), "--proplets", 1, "--port", free_port()):
        yield Owner(tmp_path)


def assert_predicts(printed, expected, least):
    predictions = re.findall(r"^(?:My card.*|photos/.*),(\w+),([\d.]+)", printed, re.MULTILINE)
    assert {name for name, _ in predictions} == {expected}, printed
    assert min(float(certainty) for _, certainty in predictions) > least, printed


def assert_serves(user):
    lines = user.run(SHELL["serve"]).splitlines()
    assert json.loads(lines[0])["prediction"]["class"] == lines[-1] == "card"


@pytest.mark.thorough
def test_a_tiny_text_model_learns_with_its_default_settings(user):
    """DATASET-070."""
    save_text_model(user.home / "sentence-transformers/all-MiniLM-L6-v2")
    assert_predicts(user.run(SHELL["text"]), "card", 0.7)
    assert_serves(user)
    lines = """'{"text": 5}' '{"text": " "}' '{"image": "x"}' """
    lines += f"'{json.dumps({'text': '[PAD]' + ' a' * 63})}'"
    printed = user.run(f"printf '%s\\n' {lines} | roost model answer intents")
    assert re.search(r"invalid `text`.*\n.*is empty.*\n.*takes `text`", printed), printed
    assert re.search(r"first 64 tokens.*padding token '\[PAD]' was removed", printed), printed


@pytest.mark.thorough
def test_minilm_learns(user):
    require("transformers")
    assert_predicts(PAGE.check("text", user.run(SHELL["text"])), "card", 0.9)
    assert_serves(user)


@pytest.mark.thorough
def test_resnet_learns(user):
    packages = ROOT / f".venv/vision/lib/python3.{sys.version_info.minor}/site-packages"
    if not packages.is_dir():
        pytest.skip("SKIPPED LOUDLY: `make vision` installs timm")
    assert_predicts(user.run(f"PYTHONPATH='{packages}' " + SHELL["images"]), "ripe", 0.9)
