"""The most used commands show examples that parse, and `-h` fits one screen."""

import re
import shlex
from collections import Counter
from pathlib import Path

import click
import pytest
from roost.cli import app
from roost.cli.help_examples import COMMON_OPTIONS, EXAMPLES

from tests.cli.test_help import COMMANDS, ROOT
from tests.support.uv import ROOT as REPOSITORY

FILES = ("train.py", "new.csv", "fruit.csv", "fruit.safetensors", "hello.wasm", "site.backup")
FOLDERS = ("my-project", "photos", "north")


@pytest.fixture
def help_page(roost, monkeypatch):
    """Return a function that prints a command's help on a terminal with 80 columns."""
    monkeypatch.setenv("COLUMNS", "80")

    def run(command, flag):
        result = roost(*command.removeprefix("roost").split(), flag)
        assert (result.code, result.err) == (0, "")
        return result.out

    return run


def listed_flags(page):
    entries = re.findall(r"^  (-.*?)(?:  |$)", page, re.MULTILINE)
    return {flag for entry in entries for flag in re.findall(r"(?<!\S)--?[\w-]+", entry)}


@pytest.mark.parametrize("command", ["roost", *COMMANDS])
def test_short_help_fits_40_lines_of_80_columns(help_page, command):
    short, full = help_page(command, "-h"), help_page(command, "--help")
    assert len(short.splitlines()) <= 40
    assert [line for line in short.splitlines() if len(line) > 80] == []
    assert (short == full) == (len(full.splitlines()) <= 40)
    assert "--help" in short
    params = COMMANDS.get(command, ROOT).command.params
    required = {p.opts[0] for p in params if isinstance(p, click.Option) and p.required}
    assert required <= listed_flags(short)


def test_short_help_of_roost_names_every_command(help_page):
    words = re.findall(r"[\w-]+", help_page("roost", "-h").partition("\n\n")[2])
    assert set(app.cli.list_commands(ROOT)) <= set(words)


@pytest.mark.parametrize("command", EXAMPLES)
def test_examples_appear_under_both_flags_and_parse(help_page, command):
    for name in FILES:
        Path(name).touch()
    for name in FOLDERS:
        Path(name).mkdir()
    short, full = help_page(command, "-h"), help_page(command, "--help")
    examples = re.split(r"\nExamples?:\n", short)[1]
    assert full.endswith(f":\n{examples}")
    assert len(examples.splitlines()) == len(EXAMPLES[command])
    context = COMMANDS[f"roost {command}"]
    for line in examples.splitlines():
        words = shlex.split(line.removeprefix(f"  roost {command} ").partition(" > ")[0])
        own_words = words[: words.index("--")] if "--" in words else words
        # This also excludes typos that `try` would pass to the script.
        assert {word for word in own_words if word.startswith("-")} <= listed_flags(short)
        context.command.make_context(context.info_name, words, context.parent).close()


@pytest.mark.parametrize("command", COMMON_OPTIONS)
def test_short_help_shows_the_common_options(help_page, command):
    assert set(COMMON_OPTIONS[command].split()) <= listed_flags(help_page(command, "-h"))


def test_the_30_commands_that_the_manual_uses_most_have_examples():
    leaves = [name for name, ctx in COMMANDS.items() if not isinstance(ctx.command, click.Group)]
    pattern = re.compile(rf"\b(?:{'|'.join(leaves)})(?![\w-])")
    pages = [REPOSITORY / "README.md", *REPOSITORY.glob("docs/**/*.md")]
    uses = Counter(name for page in pages for name in pattern.findall(page.read_text("utf-8")))
    most_used = {name.removeprefix("roost ") for name, _ in uses.most_common(30)}
    assert most_used - set(EXAMPLES) == set()


def test_guessed_spelling_shows_the_documented_example(help_page):
    assert "\n  roost device invite attic" in help_page("invite", "-h")


def test_the_first_help_flag_decides(roost):
    """The second one belongs to the allowed command."""
    short = roost("program", "allow", "x", "-h", "--", "df", "--help").out
    full = roost("program", "allow", "x", "--help", "--", "df", "-h").out
    assert len(short.splitlines()) <= 40 < len(full.splitlines())
