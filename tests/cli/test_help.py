"""Help texts: every option says what it does, in a sentence, and click prints its default."""

from __future__ import annotations

import re
from collections.abc import Iterator

import click
import pytest
from roost.cli import app
from roost.cli.help_sections import SectionedCommand

#: Words that stand for a person or a thing without naming it.
VAGUE = re.compile(
    r"\b(whoever|whomever|nobody|somebody|anybody|of whom|of which)\b", re.IGNORECASE
)


def commands(group: click.Group, context: click.Context) -> Iterator[tuple[str, click.Context]]:
    """Yield each command below a group, with the context that its help is made in."""
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        below = click.Context(command, parent=context, info_name=name, **command.context_settings)
        yield below.command_path, below
        if isinstance(command, click.Group):
            yield from commands(command, below)


ROOT = click.Context(app.cli, info_name="roost", **app.cli.context_settings)
COMMANDS = dict(commands(app.cli, ROOT))
every_command = pytest.mark.parametrize("name", COMMANDS)


def options(context: click.Context) -> Iterator[click.Option]:
    """Yield a command's own options."""
    yield from (each for each in context.command.params if isinstance(each, click.Option))


def problems(option: click.Option, context: click.Context) -> Iterator[str]:
    """Yield what is wrong with the help of an option."""
    said = option.help or ""
    if not re.match(r"[A-Z]", said) or not re.search(r"[.…]$", said):
        yield "write a sentence, with a capital letter and a full stop"
    if ";" in said or "[default" in said:
        yield "let click print the default: default=… or show_default=…"
    if VAGUE.search(said):
        yield "name the thing or the person"
    record = option.get_help_record(context)
    default = option.to_info_dict()["default"]
    is_set = default not in (None, (), False) and not option.is_flag
    if record is not None and is_set and "[default: " not in record[1]:
        yield "its default is not shown"


@every_command
def test_every_option_has_a_help_sentence_and_shows_its_default(name: str) -> None:
    context = COMMANDS[name]
    found = {each.opts[0]: list(problems(each, context)) for each in options(context)}
    assert {option: wrong for option, wrong in found.items() if wrong} == {}


@every_command
def test_every_command_help_starts_with_a_clear_sentence(name: str) -> None:
    text = COMMANDS[name].command.help or ""
    first = text.strip().partition("\n\n")[0]
    assert re.match(r"[A-Z]", first)
    assert first.endswith(".")
    assert not VAGUE.search(text)


def test_help_check_detects_bad_text_and_a_hidden_default() -> None:
    option = click.Option(["--port"], help="Of the broker; a free one")
    assert len(list(problems(option, ROOT))) == 2
    plain = click.Option(["--port"], default=1883, show_default=False, help="Port of the broker.")
    assert list(problems(plain, ROOT)) == ["its default is not shown"]


def help_sections(context: click.Context) -> dict[str, list[str]]:
    """Return the option or command names under each heading of a help page 80 columns wide."""
    formatter = click.HelpFormatter(width=78)
    context.command.format_options(context, formatter)
    sections: dict[str, list[str]] = {}
    for line in formatter.getvalue().splitlines():
        if re.match(r"\S", line):
            entries = sections[line.removesuffix(":")] = []
        elif re.match(r"  \S", line):
            entries.append(line.split()[0].removesuffix(","))
    return sections


@pytest.mark.parametrize("name", ["roost", *COMMANDS])
def test_long_help_pages_have_headings(name: str) -> None:
    """No heading has more than a dozen entries, and every option and command appears once."""
    context = COMMANDS.get(name, ROOT)
    sections = help_sections(context)
    assert all(0 < len(entries) <= 12 for entries in sections.values()), sections
    params = (
        each for each in context.command.get_params(context) if isinstance(each, click.Option)
    )
    records = filter(None, (param.get_help_record(context) for param in params))
    expected = [flags.split()[0].removesuffix(",") for flags, _ in records]
    if isinstance(context.command, click.Group):
        expected += context.command.list_commands(context)
    assert sorted(entry for entries in sections.values() for entry in entries) == sorted(expected)


def test_options_are_grouped_by_subject() -> None:
    """Unlisted options come first and shared ones last, unless a command claims a shared flag."""
    sections = help_sections(COMMANDS["roost round start"])
    assert sections["Options"] == ["--id", "--file", "--detach"]
    assert sections["Aggregation"] == ["--strategy", "--on-worse"]
    assert "Scheduling" not in sections
    assert (next(iter(sections)), [*sections][-1]) == ("Options", "Common options")
    assert "--broker" in help_sections(COMMANDS["roost up"])["Broker and network"]


def test_sections_name_only_existing_options() -> None:
    """Each flag exists in at least one of the commands that share its section."""
    unknown: dict[tuple[str, str], set[str]] = {}
    for context in COMMANDS.values():
        if isinstance(context.command, SectionedCommand):
            known = {flag for option in options(context) for flag in option.opts}
            for heading, flags in context.command.sections.items():
                unknown.setdefault((heading, flags), set(flags.split())).difference_update(known)
    assert {section: flags for section, flags in unknown.items() if flags} == {}


@every_command
def test_command_summaries_are_not_truncated(name: str) -> None:
    """A group's list of commands shows each summary in full on a terminal 80 columns wide."""
    context = COMMANDS[name]
    if isinstance(context.command, click.Group):
        formatter = click.HelpFormatter(width=78)
        context.command.format_commands(context, formatter)
        assert [line for line in formatter.getvalue().splitlines() if line.endswith("...")] == []
