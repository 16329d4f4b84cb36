"""Every command of a release since 0.5.0 still exists and accepts the same flags.

``python -m tests.upgrade.test_commands COMMIT`` records them with that commit's code. Each line of
a record is a command and its flags, including hidden ones; a flag that ends in ``=`` takes a value.
`tests/cli` has the records of 0.4.0. Never change a record.
"""

import sys
from pathlib import Path

import click
import pytest
from roost.cli.app import cli

from tests.support.releases import call_in_release

FOLDER = Path(__file__).with_name("commands")
CONTEXT = click.Context(cli, info_name="roost", **cli.context_settings)


def list_flags(command):
    return [
        flag + ("" if option.is_flag else "=")
        for option in command.params
        if isinstance(option, click.Option)
        for flag in (*option.opts, *option.secondary_opts)
    ]


def describe_commands(group, path=()):
    """Yield the lines of a record for the commands below a group."""
    for name in group.list_commands(CONTEXT):
        command = group.get_command(CONTEXT, name)
        if isinstance(command, click.Group):
            yield from describe_commands(command, (*path, name))
        else:
            yield f"{' '.join((*path, name))}: {' '.join(list_flags(command))}".rstrip()


def resolve_command(name):
    """Return the command that click runs for a name, which may have become an alias."""
    command, words = cli, name.split()
    while isinstance(command, click.Group) and words:
        _, command, words = command.resolve_command(CONTEXT, words)
    return command


def write_recording(release):
    FOLDER.mkdir(exist_ok=True)
    with (FOLDER / f"{release}.txt").open("x", encoding="utf-8") as file:
        print(*describe_commands(cli), sep="\n", file=file)


@pytest.mark.parametrize("record", sorted(FOLDER.glob("*.txt")), ids=lambda path: path.stem)
def test_released_commands_accept_their_flags(record):
    """To fix a failure, add the released spelling to `roost.cli.aliases`."""
    missing = {}
    for line in record.read_text(encoding="utf-8").splitlines():
        name, _, flags = line.partition(":")
        if lost := set(flags.split()).difference(list_flags(resolve_command(name))):
            missing[name] = lost
    assert missing == {}


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
