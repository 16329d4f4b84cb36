"""The guide to images, text and time series as printed, with a real broker and real proplets."""

import math
import re
import sys

import pytest
from roost.site.state_dir import StateDir

from tests.datasets.test_images import write_images
from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tutorial import Page

from .test_privacy_budgets import Owner

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.extra]

PAGE = Page("../guides/training/images-text-series.md")
NET, SCRIPT = PAGE.code("python")
SHELL = PAGE.commands


def write_inputs(folder):
    (folder / "net.py").write_text(NET)
    photos = (f"photos/{name}/{n}.png" for name in ("cat", "dog") for n in range(4))
    write_images(folder, *photos, "new/IMG_0042.JPG")
    words = ["to", "be", "or", "not", *(f"word{n}" for n in range(994))]
    (folder / "words.txt").write_text("\n".join(words))
    (folder / "notes").mkdir()
    for name in ("notes.txt", "notes/1.txt", "diary.txt"):
        (folder / name).write_text("To be or not to be\nor not\n" * 20)
    rows = (
        f"2026-03-{1 + n // 24:02}T{n % 24:02}:00+01:00,{math.cos(n / 4):.2f},"
        f"{50 + math.sin(n / 4):.2f},{n % 5}.5\n"
        for n in range(400)
    )
    table = "time,flow,heat,load\n" + "".join(rows)
    for name in ("public.csv", "boiler.csv"):
        (folder / name).write_text(table)


@pytest.mark.thorough
def test_every_example_runs(tmp_path):
    pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    assert len(SHELL) == len(PAGE.code("sh"))
    write_inputs(tmp_path)
    user = Owner(tmp_path)
    with up(StateDir.at(tmp_path / ".roost"), "--proplets", 1, "--port", free_port()):
        printed = PAGE.check("images", user.run(SHELL["images"]))
        assert re.search(r"new/IMG_0042.JPG,(cat|dog),", printed), printed
        printed = user.run(SHELL["text"])
        assert "certainty\nto be or not to," in printed, printed
        printed = PAGE.check("series", user.run(SHELL["series"]))
        forecast = re.search(r"2026-03-17 14:00:00\+00:00,6,(.+)", printed)
        assert forecast, printed
        assert 45 < float(forecast[1]) < 55
        code, printed = user.try_run(SCRIPT, (sys.executable,))
        assert (code, "{'cat': 4, 'dog': 4}" in printed) == (0, True), printed
