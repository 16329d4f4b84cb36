"""Finding the `roost` command lines in source files and pages, and checking them with click."""

import ast
import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from pathlib import Path

import click
from roost.cli.app import cli

ROOT_CONTEXT = click.Context(cli, info_name="roost", **cli.context_settings)
PLACEHOLDER = "…"
"""Stands for a computed part of a string."""
_START = re.compile(
    r"(?:(?<![\w./:@=~-])(?<!-u )(?<!--user )(?<!--owner )(?<!--group )|(?<=bin/))"
    r"roost(?: +|(?<=`roost)\s+)(?=[a-z]|-[a-z-])"
)
_CLOSING = {"`": "`", "“": "”", '"': '"', "'": "'", "(": ")"}
_END_OF_LINE = re.compile(r"(?<!\\)\n|[`”<]")
_END_OF_COMMAND = re.compile(r" (?:--|\||\|\||&&|#)(?: |$)|;|\$\(")
_QUOTED = re.compile(r"""(?<=[ =])('[^']*'|"[^"]*")""")
_NAME = re.compile(r"[a-z][a-z-]*")
_FLAG = re.compile(r"[\[(]?(--[a-z][a-z0-9-]*|-[a-zA-Z](?!\w))(?![\w…-])")


def list_strings(source: str) -> Iterator[str]:
    """Yield the strings of a Python module, and its argument lists for `roost` as command lines."""
    parts = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.JoinedStr):
            parts.update(node.values)
            yield "".join(map(_text_of, node.values))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in parts:
            yield node.value
        elif isinstance(node, ast.List | ast.Tuple):
            line = " ".join(map(_text_of, node.elts))
            if re.match(r"roost [a-z]", line) or " -m roost.cli " in line:
                yield line.replace(" -m roost.cli ", " roost ")


def _text_of(node: ast.expr) -> str:
    return str(node.value) if isinstance(node, ast.Constant) else PLACEHOLDER


def find_command_lines(text: str) -> Iterator[list[str]]:
    """Yield the words after `roost` of each command line in a text, up to any `--`."""
    for match in _START.finditer(text):
        rest = text[match.end() : match.end() + 1000]
        if closing := _CLOSING.get(text[match.start() - 1 : match.start()]):
            line = rest.partition(closing)[0]
        else:
            line = _END_OF_LINE.split(rest)[0]
        line = _QUOTED.sub(PLACEHOLDER, " ".join(line.replace("\\\n", " ").split()))
        yield [word.rstrip('.,:)"') for word in _END_OF_COMMAND.split(line)[0].split()]


def read_command_lines(path: Path) -> Iterator[list[str]]:
    """Yield the command lines in a file, or in the strings of a Python module."""
    text = path.read_text("utf-8")
    if "roost" in text:
        has_candidates = path.suffix == ".py" and re.search(r'roost(?:\.cli)?[ "\n]', text)
        for part in list_strings(text) if has_candidates else [text]:
            yield from find_command_lines(part)


def list_flags(command: click.Command) -> list[str]:
    """Return the flags of a command, with `=` after each flag that takes a value."""
    return [
        flag + ("" if option.is_flag else "=")
        for option in command.params
        if isinstance(option, click.Option)
        for flag in (*option.opts, *option.secondary_opts)
    ]


def find_command(words: Sequence[str]) -> tuple[click.Command | None, list[str]]:
    """Return the command that a line names, and the words of its name. Guesses are not resolved.

    The command is None if it does not exist, and a group if a placeholder follows the group's name.
    """
    command, name = cli, []
    for word in takewhile(_NAME.fullmatch, words):
        if not isinstance(command, click.Group):
            break
        command = command.get_command(ROOT_CONTEXT, word)
        name.append(word)
    return command, name


def find_mistake(words: Sequence[str]) -> str | None:
    """Return the unknown command or flag in a command line, or None if it has neither."""
    command, name = find_command(words)
    if command is None:
        return f"no command `roost {' '.join(name)}`"
    rest = words[len(name) :]
    if isinstance(command, click.Group) and rest and not rest[0].startswith("-"):
        return None
    commands = [command]
    if isinstance(command, click.Group) and name:  # As in "`roost stats --json` prints".
        commands += (
            command.get_command(ROOT_CONTEXT, verb) for verb in command.list_commands(ROOT_CONTEXT)
        )
    known = {"-h", "--help", *(flag.rstrip("=") for each in commands for flag in list_flags(each))}
    for match in filter(None, map(_FLAG.match, rest)):
        if match[1] not in known:
            return f"`roost {' '.join(name)}` has no {match[1]}"
    return None
