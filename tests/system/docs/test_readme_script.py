"""The README's script change and its animation."""

import re
import subprocess
import sys
from html import unescape
from pathlib import Path

import pytest
from safetensors.numpy import load_file

from scripts import readme_animation

SCRIPT = """\
import numpy as np
train_set = [1.0, 2.0, 3.0, 6.0]
def Net(): return {"w": np.zeros(1, "float32")}
def fit(model, data): model["w"] += sum(data)
"""


@pytest.mark.system
def test_script_change_federates_a_script(tmp_path: Path):
    readme = (readme_animation.ROOT / "README.md").read_text("utf-8")
    (diff,) = re.findall(r"```diff\n(.*?)```", readme, re.DOTALL)
    changed = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("-"))
    (tmp_path / "train.py").write_text(SCRIPT + changed)
    program, *arguments = readme_animation.COMMAND.split()
    command = [Path(sys.executable).with_name(program), *arguments, "--python", sys.executable]
    done = subprocess.run(command, cwd=tmp_path, check=True, capture_output=True, text=True)
    assert "same data" not in done.stderr
    assert load_file(tmp_path / ".roost/try/train.safetensors")["w"].tolist() == [8 * 3.0]


@pytest.mark.system
@pytest.mark.thorough
def test_animation_shows_the_current_output():
    """To fix a failure, run `python scripts/readme_animation.py`."""
    pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs it")

    def words(svg: str) -> list[str]:
        text = " ".join(re.findall(r">([^<]*)</text>", svg))
        return re.sub(r"\d+\.\d+", "N", unescape(text)).split()

    recorded = words(readme_animation.animate(readme_animation.record()))
    assert recorded.count("updates") == 8
    assert recorded == words(readme_animation.IMAGE.read_text("utf-8"))
