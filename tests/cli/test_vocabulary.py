"""The command tree's nouns and verbs, and the hidden aliases of released and guessed commands."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from roost.cli import app
from roost.cli.aliases import GUESSED_COMMANDS, GUESSED_VERBS, RELEASED_COMMANDS, expand_aliases

from tests.support.cli import Roost
from tests.support.uv import ROOT

CONTEXT = click.Context(app.cli, info_name="roost", **app.cli.context_settings)
RELEASED = Path(__file__).with_name("commands-0.4.0.txt").read_text().splitlines()[1:]
#: Groups that are not collections of items.
WITHOUT_LIST_AND_SHOW = {"site", "broker", "stats", "kafka", "guest", "device phone"}
#: Synonyms of list, show, remove, run, stop and logs, which no command may use.
OTHER_VERBS = {
    "ls", "ps", "view", "inspect", "status", "get", "describe", "rm", "delete", "revoke", "forbid",
    "launch", "create", "cancel", "kill", "follow", "tail", "log",
}  # fmt: skip
#: `describe` is the standard name of descriptive statistics.
VERB_EXCEPTIONS = {"stats describe"}
#: The functions that ran the released commands that have moved or have a new verb.
MOVED = {
    "proplet list": "device.list_",
    "proplet invite": "device.invite",
    "proplet join": "device.join",
    "proplet drain": "device.drain",
    "proplet label": "proplet_label.label",
    "proplet leave": "proplet_leave.leave_",
    "proplet update": "proplet_update.update",
    "proplet vouch": "device.certify",
    "proplet revoke": "device_remove.remove --kind proplet",
    "phone revoke": "device_remove.remove --kind phone",
    "phone bridge": "phone.bridge",
    "phone invite": "phone.invite",
    "phone list": "phone.list_",
    "phone restrict": "phone.restrict",
    "phone simulate": "phone.simulate",
    "task cancel": "task.stop",
    "task follow": "task_logs.logs --follow",
    "task launch": "task.run",
    "task restart": "service.restart",
    "model delete": "model_storage.delete",
    "program forbid": "program.remove",
    "image inspect": "image.show",
    "user revoke": "user.remove",
    "broker user add": "user.add",
    "broker user list": "user.list_users",
    "broker user remove": "user.remove",
    "broker user revoke": "user.remove",
    "backup": "backup.backup",
    "restore": "backup.restore",
    "store move": "store.move",
    "log level": "log.level",
    "clean": "clean.clean",
}


def walk(group: click.Group, path: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yield the path and object of every documented command below a group."""
    for name in group.list_commands(CONTEXT):
        command = group.get_command(CONTEXT, name)
        assert command is not None
        yield path + name, command
        if isinstance(command, click.Group):
            yield from walk(command, f"{path}{name} ")


COMMANDS = dict(walk(app.cli))


def resolve(line: str) -> tuple[click.Command, list[str]]:
    """Return the command that click would run for a line, and its arguments."""
    command, args = app.cli, line.split()
    while isinstance(command, click.Group) and args:
        _, command, args = command.resolve_command(CONTEXT, args)
    return command, args


@pytest.mark.parametrize("line", RELEASED)
def test_every_command_of_0_4_0_resolves_to_the_same_command(line: str) -> None:
    command, args = resolve(line)
    if any(other.startswith(f"{line} ") for other in RELEASED):
        assert isinstance(command, click.Group)
    elif line in MOVED:
        module = command.callback.__module__.rpartition(".")[2]
        assert " ".join([f"{module}.{command.callback.__name__}", *args]) == MOVED[line]
    else:
        assert (command, args) == (COMMANDS[line], [])


def test_no_guess_or_alias_changes_a_documented_command() -> None:
    for line in COMMANDS:
        words = [*line.split(), "--help"]
        assert expand_aliases(CONTEXT, words) == words


def test_every_alias_leads_to_a_documented_command() -> None:
    targets = (*RELEASED_COMMANDS.values(), *GUESSED_COMMANDS.values())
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
        ("phones --json", "device phone list --json"),
        ("datasets", "data list"),
        ("models view pumps", "model show pumps"),
        ("proplets revoke attic", "device remove --kind proplet attic"),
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
    assert expand_aliases(CONTEXT, guess.split()) == meaning.split()


@pytest.mark.parametrize(
    "line", ["invites", "runs", "stats", "task rm t1", "schedule start night", "try ls", ""]
)
def test_unsafe_guesses_and_arguments_are_left_alone(line: str) -> None:
    assert expand_aliases(CONTEXT, line.split(" ")) == line.split(" ")


@pytest.mark.parametrize(
    ("line", "usage"),
    [("proplet vouch", "device certify"), ("clean", "broker clean"), ("log", "site")],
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
    assert len(app.cli.list_commands(CONTEXT)) <= 34


def find_former_spellings(text: str) -> list[str]:
    """Return the former commands after `roost`, or at the start of a code span, in a text."""
    former = [line for line in RELEASED if line not in COMMANDS]
    with_verb = "|".join(line for line in former if " " in line)
    pattern = rf"\broost (?:{'|'.join(former)})(?![\w-])|`(?:{with_verb})(?![\w-])"
    return re.findall(pattern, " ".join(text.split()))


def test_help_uses_no_former_spelling() -> None:
    assert find_former_spellings("Run `roost\ntask cancel`, or `proplet list`.") != []
    pages = {
        line: command.get_help(click.Context(command, CONTEXT, line))
        for line, command in COMMANDS.items()
    }
    assert {line: old for line, page in pages.items() if (old := find_former_spellings(page))} == {}


def test_manual_uses_no_former_spelling() -> None:
    """The exceptions are the table of aliases, and the commands that an older release runs."""
    pages = [*ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/README.md"), ROOT / "README.md"]
    former = {page: find_former_spellings(page.read_text("utf-8")) for page in pages}
    del former[ROOT / "docs/reference/cli.md"]
    upgrading = set(former.pop(ROOT / "docs/guides/operations/upgrading.md"))
    assert upgrading == {"roost backup", "roost proplet", "roost restore"}
    assert {name: spellings for name, spellings in former.items() if spellings} == {}


def test_proplet_tells_owners_no_verb_that_0_4_0_lacks() -> None:
    """An over-the-air upgrade does not replace the device's `roost` command."""
    text = "".join(file.read_text("utf-8") for file in ROOT.glob("proplet/src/**/*.py"))
    assert set(re.findall(r"`roost (program [a-z]+)", text)) <= set(RELEASED)


def test_manual_lists_every_released_alias() -> None:
    page = (ROOT / "docs/reference/cli.md").read_text("utf-8")
    assert dict(re.findall(r"(?m)^\| `roost (.+)` \| `roost (.+)` \|$", page)) == RELEASED_COMMANDS


def test_device_list_imports_no_other_command() -> None:
    code = (
        "import sys; from roost.cli.app import main; main(['proplet', 'list', '--limit', '0']);"
        "print(*(name for name in sys.modules if name.startswith('roost.cli.commands.')))"
    )
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True
    )
    assert result.stdout.split() == [
        "roost.cli.commands.devices",
        "roost.cli.commands.devices.device",
    ]
