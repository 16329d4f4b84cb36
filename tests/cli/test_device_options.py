"""`--on` selects devices by their names or labels."""

import shlex

import click
import pytest

from tests.cli.test_help import COMMANDS
from tests.support.platforms import SANDBOX_CONSENT


@pytest.fixture
def parse(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return lambda name, line: COMMANDS[name].command.make_context(name, shlex.split(line)).params


@pytest.mark.parametrize("name", ["round start", "experiment start", "tune"])
@pytest.mark.parametrize(
    ("line", "names", "labels"),
    [
        ("", None, ()),
        ("--on a --on b,c", "a,b,c", ()),
        ("--on x=1 --on y=2", None, ("x=1", "y=2")),
        ("--on x=1,y=2,3", None, ("x=1", "y=2,3")),
    ],
)
def test_training_command_receives_names_and_labels(parse, name, line, names, labels):
    params = parse(f"roost {name}", line)
    assert (params["participants"], params["labels"]) == (names, labels)


@pytest.mark.parametrize(
    ("name", "line", "message"),
    [
        ("data list", "--on a --on b", "one device's name"),
        ("data list", "--on a,b", "one device's name"),
        ("model init", "--on room=attic", "device names"),
        ("round start", "--on ''", "device names"),
    ],
)
def test_unsupported_device_selection_is_rejected_instead_of_ignored(parse, name, line, message):
    with pytest.raises(click.UsageError, match=message):
        parse(f"roost {name}", line)


def test_misspelled_option_does_not_suggest_a_hidden_flag(roost):
    assert "--detach" in roost("up", "--detch").err
    assert "--ready-fd" not in roost("up", "--ready-f").err


def test_allowing_a_program_on_an_unknown_device_warns_even_without_local_proplets(roost):
    result = roost("program", "allow", "p", "--on", "attic", *SANDBOX_CONSENT, "--", "true")
    assert "has no proplet attic. For a remote device" in result.err
