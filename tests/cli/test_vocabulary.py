"""The command tree's nouns and verbs, and the commands that users guess."""

import re
import subprocess
import sys
from collections.abc import Iterator

import click
import pytest
from roost.cli import app
from roost.cli.guesses import GUESSED_COMMANDS, GUESSED_VERBS, expand_guesses

from tests.support.cli import Roost
from tests.upgrade.test_commands import list_lost_spellings

CONTEXT = click.Context(app.cli, info_name="roost", **app.cli.context_settings)
#: Top-level names for commands that also belong to a noun.
SHORT_FORMS = {"backup": "site backup", "restore": "site restore", "phone": "device phone",
               "proplet": "device"}  # fmt: skip
#: Groups that are not collections of items, and short forms.
WITHOUT_LIST_AND_SHOW = {
    "site",
    "broker",
    "stats",
    "kafka",
    "guest",
    "device phone",
    "phone",
    "proplet",
}
#: Synonyms of list, show, remove, run, stop and logs, which no command may use.
OTHER_VERBS = {
    "ls", "ps", "view", "inspect", "status", "get", "describe", "rm", "delete", "revoke", "forbid",
    "launch", "create", "cancel", "kill", "follow", "tail", "log",
}  # fmt: skip
#: `describe` is the standard name of descriptive statistics.
VERB_EXCEPTIONS = {"stats describe"}


def walk(group: click.Group, path: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yield the path and object of every documented command below a group."""
    for name in group.list_commands(CONTEXT):
        command = group.get_command(CONTEXT, name)
        assert command is not None
        yield path + name, command
        if isinstance(command, click.Group):
            yield from walk(command, f"{path}{name} ")


COMMANDS = dict(walk(app.cli))


def test_short_form_is_the_same_command():
    for line, command in COMMANDS.items():
        first, *rest = line.split()
        if first in SHORT_FORMS and line != "proplet":
            assert command is COMMANDS[" ".join([SHORT_FORMS[first], *rest])]


def test_other_verb_of_proplet_leads_to_device(roost: Roost) -> None:
    assert "Use `roost device --help`" in roost("proplet", "join", "URL").err


def test_no_guess_changes_a_documented_command() -> None:
    for line in COMMANDS:
        words = [*line.split(), "--help"]
        assert expand_guesses(CONTEXT, words) == words


def test_every_guess_leads_to_a_documented_command() -> None:
    targets = GUESSED_COMMANDS.values()
    assert {target.partition(" --")[0] for target in targets} <= COMMANDS.keys()
    verbs = {line.split()[-1] for line in COMMANDS}
    assert {verb for targets in GUESSED_VERBS.values() for verb in targets} <= verbs


@pytest.mark.parametrize(
    ("guess", "meaning"),
    [
        ("device ls", "device list"),
        ("device rm ls", "device remove ls"),
        ("device add attic", "device invite attic"),
        ("data dictionary view", "data dictionary show"),
        ("experiment status e1", "experiment show e1"),
        ("experiment run", "experiment start"),
        ("experiment cancel e1", "experiment stop e1"),
        ("model create", "model init"),
        ("schedule create night", "schedule add night"),
        ("service create", "service start"),
        ("task start program:x", "task run program:x"),
        ("devices", "device list"),
        ("phones --json", "phone list --json"),
        ("datasets", "data list"),
        ("models view pumps", "model show pumps"),
        ("phone revoke anna", "device remove --kind phone anna"),
        ("phone rm anna", "device remove --kind phone anna"),
        ("device phone revoke anna", "device remove --kind phone anna"),
        ("ps", "task list"),
        ("logs -f t1", "task logs -f t1"),
        ("run program:x ls", "task run program:x ls"),
        ("predict new.csv", "model predict new.csv"),
        ("join URL", "device join URL"),
    ],
)
def test_guess_from_another_tool_works(guess: str, meaning: str) -> None:
    assert expand_guesses(CONTEXT, guess.split()) == meaning.split()


@pytest.mark.parametrize(
    "line", ["invites", "runs", "stats", "task rm t1", "schedule start night", "try ls", ""]
)
def test_unsafe_guesses_and_arguments_are_left_alone(line: str) -> None:
    assert expand_guesses(CONTEXT, line.split(" ")) == line.split(" ")


@pytest.mark.parametrize(
    ("line", "usage"),
    [("device ls", "device list"), ("broker clean", "broker clean"), ("node", "device")],
)
def test_usage_line_shows_the_documented_spelling(roost: Roost, line: str, usage: str) -> None:
    assert roost(*line.split(), "--help").out.startswith(f"Usage: roost {usage} [OPTIONS]")


def test_every_noun_has_list_and_show() -> None:
    nouns = [line for line, command in COMMANDS.items() if isinstance(command, click.Group)]
    lacking = {noun for noun in nouns if not {f"{noun} list", f"{noun} show"} <= COMMANDS.keys()}
    assert lacking == WITHOUT_LIST_AND_SHOW


def test_each_action_has_one_verb() -> None:
    verbs = {line for line in COMMANDS if " " in line and line.split()[-1] in OTHER_VERBS}
    assert verbs == VERB_EXCEPTIONS
    assert [
        line for line in COMMANDS if line.endswith(" run") and f"{line[:-3]}start" in COMMANDS
    ] == []


def test_help_opens_with_at_most_eight_commands_and_lists_at_most_34(roost: Roost) -> None:
    sections = re.findall(r"(?m)^(\S.*):\n((?:  .*\n)+)", roost("--help").out)
    listed = [re.findall(r"(?m)^  ([a-z]+)  ", text) for _, text in sections]
    first, *others = filter(None, listed)
    assert {"try", "up", "device", "experiment"} <= set(first)
    assert len(first) <= 8
    assert sorted(sum(others, first)) == sorted(app.cli.list_commands(CONTEXT))
    assert len({*app.cli.list_commands(CONTEXT)} - SHORT_FORMS.keys()) <= 34


def test_removed_spelling_is_a_usage_error(roost: Roost) -> None:
    """No command takes a removed flag as an argument, as `roost try` would for its script."""
    for name, flag in list_lost_spellings():
        result = roost(*name.split(), *([flag, "x"] if flag else []))
        assert result.code == 2, (name, flag)
        assert re.search(f"No such option.*{flag}" if flag else "No such command", result.err)


def test_device_list_imports_no_other_command() -> None:
    code = (
        "import sys; from roost.cli.app import main; main(['device', 'list', '--limit', '0']);"
        "print(*(name for name in sys.modules if name.startswith('roost.cli.commands.')))"
    )
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True
    )
    assert result.stdout.split() == [
        "roost.cli.commands.devices",
        "roost.cli.commands.devices.device",
    ]
