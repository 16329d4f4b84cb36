"""Every command that Roost or its manual prints exists, and has the flags that are printed."""

import re
import subprocess
from contextlib import suppress

import pytest
from roost.cli.guesses import expand_guesses

from tests.cli.test_help import COMMANDS
from tests.support.printed_commands import (
    ROOT_CONTEXT,
    find_command_lines,
    find_mistake,
    list_flags,
    list_strings,
    read_command_lines,
)
from tests.support.uv import ROOT
from tests.upgrade.test_commands import read_record

SKIPPED = ("tests", "CHANGELOG.md", "benchmarks/*.py", "*/assets/*", "*.lock", "*lock.json")
#: Words that follow `roost` in prose, or in a name such as that of a database session.
NOT_COMMANDS = {
    "command", "consent", "cookie", "heartbeat", "is", "login", "or", "package", "page", "project",
    "readings", "roost-board", "simulator", "standby", "unwritable", "web",
}  # fmt: skip
#: The page that lists the guesses, such as `roost devices`.
GUESSES_PAGE = "docs/reference/cli.md"


def list_files(*patterns):
    command = ["git", "ls-files", "-z", "--", *patterns]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return [name for name in names if (ROOT / name).is_file()]


def find_mistakes(lines):
    mistakes = (find_mistake(words) for words in lines if words[0] not in NOT_COMMANDS)
    return sorted(set(filter(None, mistakes)))


def test_every_printed_command_parses():
    lines = {}
    for name in list_files(*(f":!{pattern}" for pattern in SKIPPED)):
        with suppress(UnicodeDecodeError):
            lines[name] = list(read_command_lines(ROOT / name))
    lines[GUESSES_PAGE] = [expand_guesses(ROOT_CONTEXT, words) for words in lines[GUESSES_PAGE]]
    assert sum(map(len, lines.values())) > 3000
    assert {name: found for name in lines if (found := find_mistakes(lines[name]))} == {}


def test_newest_section_of_the_changelog_recommends_only_existing_commands():
    section = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]
    without_removed_spellings = re.sub(r"(?m)^ *\|[^|]*", "", section)
    assert find_mistakes(find_command_lines(without_removed_spellings)) == []


def test_no_message_or_page_names_a_flag_that_every_command_has_lost():
    """A message may name a flag without its command, or build a command from several strings."""
    contexts = (ROOT_CONTEXT, *COMMANDS.values())
    current = {flag.rstrip("=") for context in contexts for flag in list_flags(context.command)}
    lost = {flag.rstrip("=") for flags in read_record().values() for flag in flags} - current
    names = list_files("*/src/roost/*.py", "README.md", "docs/*.md", "examples/*.md")
    texts = {name: (ROOT / name).read_text("utf-8") for name in names}
    found = {
        (name, flag) for name in names for flag in lost & {*re.findall(r"--[\w-]+", texts[name])}
    }
    # `roost-phone` is a separate program.
    assert found <= {("docs/guides/devices/swift.md", "--mount")}


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        ("Run `roost\nprogram forbid`, then stop.", "no command `roost program forbid`"),
        ("Scan the code from “roost phones”.", "no command `roost phones`"),
        ("sudo -u roost /opt/bin/roost clean", "no command `roost clean`"),
        ("roost data allow \\\n  --mount=NAME", "`roost data allow` has no --mount"),
        ("`roost task run [--proplet NAME]`", "`roost task run` has no --proplet"),
        ("roost stats --jsn", "`roost stats` has no --jsn"),
        ("roost program allow disk -- df --total", None),
        ("roost task run $(roost image push a.wasm) --invoke add", None),
        ("`roost NOUN list` or `roost device VERB --dir DIR`", None),
    ],
)
def test_check_of_a_text(text, mistake):
    assert find_mistakes(find_command_lines(text)) == ([mistake] if mistake else [])


@pytest.mark.parametrize(
    "source",
    [
        '(f"roost data allow --on {name} " "--mount x")',
        '["roost", "data", "allow", *on, "--mount"]',
    ],
)
def test_check_of_python_source(source):
    lines = [words for text in list_strings(source) for words in find_command_lines(text)]
    assert find_mistakes(lines) == ["`roost data allow` has no --mount"]
