"""Command lines and environments that worked with an earlier `roost try` keep their meaning."""

import sys
from pathlib import Path

import pytest
from roost.cli.commands.try_script import try_script
from roost.cli.simulation.script_options import NOTES
from roost.client.errors import UsageError
from roost.simulation import python_interpreter

DEFINES = 'parser.add_argument("--workers"); parser.add_argument("--debug")'
OTHER = 'import argparse; argparse.ArgumentParser().add_argument("--lr")'
UNKNOWN = (
    "import typer",
    "from installed_package import main",
    "import sys; print(sys.argv)",
    "from transformers import HfArgumentParser",
    "from lightning.pytorch.cli import LightningCLI",
    "parser.add_argument(f'--{name}')",
    "add = parser.add_argument; add('--' + name)",
    "parser.add_argument('rest', nargs=argparse.REMAINDER)",
    "parser.parse_known_args()",
    "parser.add_argument('--workers-per-loader')",
    "importlib.import_module(name)",
    "syntax of a newer Python",
)


@pytest.mark.parametrize(
    ("source", "line", "expected"),
    [
        (DEFINES, "train.py a --workers 0 --rounds 2 --debug", ("a --workers 0 --debug", None, 1)),
        (DEFINES, "--workers 2 train.py --workers=8", ("--workers=8", 2, 1)),
        (DEFINES, "train.py -- --workers 8", ("--workers 8", None, 0)),
        ("from lib import options", "train.py --workers 8", ("--workers 8", None, 1)),
        *((source, "train.py --workers 8", ("--workers 8", None, 1)) for source in UNKNOWN),
        (UNKNOWN[0], "train.py --tensorboard --debug", ("--tensorboard --debug", None, 1)),
        (UNKNOWN[0], "--workers 8 train.py", ("", 8, 0)),
        (OTHER, "train.py --lr 1 --workers 8", ("--lr 1", 8, 0)),
        ("import numpy", "train.py --workers 8", ("", 8, 0)),
    ],
)
def test_script_keeps_its_own_options(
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
        assert not params["debug"]


def test_suggested_command_gives_all_options_to_roost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-075."""
    monkeypatch.chdir(tmp_path)
    Path("train.py").write_text("import sys; print(sys.argv)")
    line = "--rounds 5 train.py step --devices 3 --workers 1 --lr 2 --name a --no-stay -- --name b"
    with try_script.make_context("try", line.split()) as context:
        (warning,) = context.meta[NOTES]
    assert warning.startswith("warning: --workers, --name, --no-stay go to train.py")

    with try_script.make_context("try", warning.partition("roost try ")[2].split()) as context:
        names = ("rounds", "devices", "workers", "name", "stay")
        assert [context.params[name] for name in names] == [5, 3, 1, "a", False]
        assert context.params["args"] == ("step", "--lr", "2", "--name", "b")
        assert not context.meta[NOTES]


@pytest.mark.system
def test_outdated_roost_train_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the interpreter and the fix (PROG-076)."""
    (tmp_path / "roost/train").mkdir(parents=True)
    (tmp_path / "roost/train/__init__.py").touch()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setattr(python_interpreter, "_environments", lambda: [{}])
    with pytest.raises(UsageError, match=r"has an outdated roost\.train: upgrade Roost"):
        python_interpreter.find_python(sys.executable)
