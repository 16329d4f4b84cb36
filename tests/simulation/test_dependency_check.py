"""The warnings about packages that a simulated project has, but that a device would lack."""

from pathlib import Path

import pytest
from roost.simulation import simulate

from tests.support.package_index import write_files

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("in_tmp_path")]
SCRIPT = """
import alpha, numpy as np, roost.train as fl
model = {"w": np.zeros(1)}
with fl.round(model, samples=1):
    model["w"] += alpha.solve()
"""
LIBRARY = """
from importlib import import_module, metadata, util
try: import optional
except ImportError: pass
def solve(): return """


@pytest.mark.parametrize(
    ("expression", "requirement", "warning"),
    [
        ("import_module('beta').X", "alpha", "fails without py-beta; add the line `py-beta` to"),
        ("import_module('beta').X", "alpha[all]\npy-beta<2", "install: py-beta<2 (it has 2)"),
        *(
            pytest.param(*case, marks=pytest.mark.thorough)
            for case in (
                ("int(metadata.version('py-beta'))", "alpha", "fails without py-beta"),
                ("2 if util.find_spec('beta') else 1", "alpha", "other tensors without py-beta"),
                ("import_module('beta').X", "alpha\npy-beta-headless", ""),
            )
        ),
    ],
)
def test_only_needed_packages_are_named(capsys, monkeypatch, expression, requirement, warning):
    """PROG-097."""
    monkeypatch.setattr("roost.client.projects.lock_file.find_conflict", lambda _: None)
    files = {"alpha.py": LIBRARY + expression, "beta.py": "X = 2", "optional.py": ""}
    for name in ("alpha", "py_beta", "optional"):
        info = f"{name}-2.dist-info"
        files[f"{info}/METADATA"] = f"Name: {name}\nVersion: 2\n"
        files[f"{info}/RECORD"] = f"{name.removeprefix('py_')}.py,,\n{info}/METADATA,,"
    files["alpha-2.dist-info/METADATA"] += "Requires-Dist: py-beta; extra == 'all'"
    monkeypatch.setenv("PYTHONPATH", str(write_files(Path("packages").absolute(), files)))
    write_files(Path("study"), {"train.py": SCRIPT, "requirements.txt": requirement})
    assert simulate("study", devices=1, rounds=1).model["w"] == 2
    notes = capsys.readouterr().err
    assert warning in notes
    assert notes.count("warning:") == bool(warning)
