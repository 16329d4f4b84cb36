"""A script that its first line keeps from running: the system blames the script's own name."""

import os
import pwd
from pathlib import Path

import pytest

from tests.proplet.programs import allowed_program

from .test_programs import no_sandbox, run, sandbox_mode

__all__ = ["no_sandbox", "sandbox_mode"]


def script(folder: Path, content: str) -> Path:
    """A program as its owner wrote it."""
    file = folder / "work" / "backup.sh"
    file.parent.mkdir()
    file.write_bytes(content.encode())
    file.chmod(0o755)
    return file


def message(folder: Path, *command: str) -> str:
    """What is said of a program that failed."""
    folder.chmod(0o755)
    return run(
        allowed_program(folder, [*command], user=pwd.getpwuid(os.getuid()).pw_name), folder
    ).message


@pytest.mark.usefixtures("sandbox_mode")
@pytest.mark.parametrize("shell", [[], ["/bin/sh"]])
@pytest.mark.parametrize("first", ["#!/bin/sh", "#!/bin/sh -e", "#!/usr/bin/env sh", "# backup"])
def test_windows_line_endings_are_reported_with_the_fix(
    tmp_path: Path, shell: list[str], first: str
) -> None:
    """Regression: the error was reported as a missing file."""
    file = script(tmp_path, f"{first}\r\ncd /usr\r\n")
    said = message(tmp_path, *shell, str(file))
    assert "Windows line endings" in said
    assert f"`sed -i 's/\\r$//' {file}`" in said


@pytest.mark.usefixtures("sandbox_mode")
@pytest.mark.parametrize("first", ["#!/opt/gone/lua -x", "#!/usr/bin/env lua-9", "#! /opt/lua"])
def test_missing_interpreter_is_named_in_the_error(tmp_path: Path, first: str) -> None:
    """Regression: the script itself was reported as missing."""
    said = message(tmp_path, str(script(tmp_path, f"{first}\n")))
    name = next(word for word in first[2:].split() if "lua" in word)
    assert f"shebang line names {name}, which is missing" in said


@pytest.mark.usefixtures("sandbox_mode")
def test_unrelated_script_failure_gets_no_shebang_hint(tmp_path: Path) -> None:
    file = script(tmp_path, "#!/bin/sh\ncat /gone/a\n")
    assert "the script" not in message(tmp_path, str(file))
