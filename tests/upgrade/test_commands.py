"""The commands and flags in the last release's manual still parse, or the changelog removes them.

``python -m tests.upgrade.test_commands COMMIT`` records them with that commit's code and manual.
Each line of the record is a command and its flags; a flag that ends in ``=`` takes a value. The
record of a new release replaces that of the previous release.
"""

import re
import subprocess
import sys
from itertools import takewhile
from pathlib import Path

import click
from roost.cli.app import cli

from tests.support.printed_commands import ROOT_CONTEXT, find_command_lines, list_flags
from tests.support.releases import LAST_RELEASE, call_in_release
from tests.support.uv import ROOT

FOLDER = Path(__file__).with_name("commands")
MANUAL = ("README.md", "docs/*.md", "examples/*.md", "examples/*.py", "cli/COMMANDS.md")
TABLE = re.compile(r"(?m)^ *\| Removed spelling \|.*\n.*\n((?: *\|.*\n)+)")


def resolve_command(words):
    """Return the command that click runs for a line, or None, and the words that remain."""
    command = cli
    while isinstance(command, click.Group) and words:
        try:
            _, command, words = command.resolve_command(ROOT_CONTEXT, list(words))
        except click.UsageError:
            return None, words
    return command, words


def name_command(words):
    """Return the first words of a line that select a command, or None if they select none."""
    words = list(takewhile(re.compile("[a-z][a-z-]*").fullmatch, words))
    for length in range(1, len(words) + 1):
        command, _ = resolve_command(words[:length])
        if command is not None and not isinstance(command, click.Group):
            return " ".join(words[:length])
    return None


def write_recording(release):
    command = ["git", "grep", "-h", "", release, "--", *MANUAL]
    manual = subprocess.check_output(command, cwd=ROOT, encoding="utf-8")
    shown = set(re.findall(r"(?<![\w-])--?[a-zA-Z][\w-]*", manual))
    lines = []
    for name in sorted(set(filter(None, map(name_command, find_command_lines(manual))))):
        flags = list_flags(resolve_command(name.split())[0])
        lines.append(" ".join([f"{name}:", *(flag for flag in flags if flag.rstrip("=") in shown)]))
    (FOLDER / f"{release}.txt").write_text("\n".join([*lines, ""]), encoding="utf-8")


def read_record():
    """Return the flags of each command in the last release's manual."""
    lines = (FOLDER / f"{LAST_RELEASE}.txt").read_text("utf-8").splitlines()
    return {name: set(flags.split()) for name, _, flags in (line.partition(":") for line in lines)}


def list_lost_spellings():
    """Return each recorded command and flag that no longer parses. A lost command has no flag."""
    lost = []
    for name, flags in read_record().items():
        command, _ = resolve_command(name.split())
        if command is None:
            lost.append((name, None))
        else:
            lost += [(name, flag.rstrip("=")) for flag in sorted(flags - {*list_flags(command)})]
    return lost


def is_listed(cell, name, flag):
    """Return whether a table cell removes a spelling, as in "`--label` in `roost task run`".

    A flag without commands is removed from all. A command also stands for its subcommands.
    """
    flags, commands = re.findall(r"`(--[\w-]+)", cell), re.findall(r"`roost ([a-z -]+)", cell)
    names_command = any(f"{name} ".startswith(f"{command.strip()} ") for command in commands)
    if flag is None:
        return names_command and not flags
    return flag in flags and (names_command or not commands)


def test_changelog_lists_every_spelling_that_no_longer_parses():
    """To fix a failure, keep the spelling, or add it to the table of removed spellings."""
    rows = "".join(TABLE.findall((ROOT / "CHANGELOG.md").read_text("utf-8"))).splitlines()
    cells = [row.split("|")[1] for row in rows]
    unlisted = [
        lost for lost in list_lost_spellings() if not any(is_listed(cell, *lost) for cell in cells)
    ]
    assert unlisted == []


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
