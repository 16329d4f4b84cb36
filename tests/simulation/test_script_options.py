"""The options and the interpreter that `roost try` gives to a script."""

import sys
from pathlib import Path

import pytest
from roost.cli.commands.try_script import try_script
from roost.cli.simulation.script_options import NOTES
from roost.client.errors import UsageError
from roost.simulation import python_interpreter

DEFINES = 'parser.add_argument("--workers"); parser.add_argument("--debug")'
OTHER = 'import argparse; argparse.ArgumentParser().add_argument("--lr")'


@pytest.mark.parametrize(
    ("source", "line", "expected"),
    [
        (DEFINES, "train.py a --workers 2 --rounds 2", ("a", 2, 1)),
        (DEFINES, "train.py --workers=8", ("", 8, 1)),
        (DEFINES, "--workers 2 train.py -- --workers 8", ("--workers 8", 2, 0)),
        ("from lib import options", "train.py --workers 8", ("", 8, 1)),
        (OTHER, "train.py --lr 1 --workers 8", ("--lr 1", 8, 0)),
        ("syntax of a newer Python", "train.py --workers 8", ("", 8, 0)),
    ],
)
def test_roost_takes_its_options_and_warns_if_the_script_defines_them(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    source: str,
    line: str,
    expected: tuple[str, int | None, int],
) -> None:
    """`expected` holds the script arguments, Roost's workers and the note count (PROG-075)."""
    monkeypatch.chdir(tmp_path)
    Path("train.py").write_text(source)
    Path("lib").mkdir()
    Path("lib/options.py").write_text(DEFINES)
    with try_script.make_context("try", line.split()) as context:
        params = context.params
        assert (" ".join(params["args"]), params["workers"], len(context.meta[NOTES])) == expected


@pytest.mark.system
def test_outdated_roost_train_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the interpreter and the fix (PROG-076)."""
    (tmp_path / "roost/train").mkdir(parents=True)
    (tmp_path / "roost/train/__init__.py").touch()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setattr(python_interpreter, "_environments", lambda: [{}])
    with pytest.raises(UsageError, match=r"has an outdated roost\.train: upgrade Roost"):
        python_interpreter.find_python(sys.executable)
