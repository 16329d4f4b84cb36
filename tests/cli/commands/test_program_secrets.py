"""Secrets in the command line or environment of an allowed program."""

import os
import stat
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.site.device.allowed_programs import read_programs

from tests.support.cli import Roost

SECRET = ("--", "true", "--set", "sasl.password=hunter=2")
NOBODY = 65534


def mode(file: str | Path) -> int:
    """Return a file's permission bits."""
    return stat.S_IMODE(Path(file).stat().st_mode)


@pytest.mark.parametrize("output", [(), ("--json",)])
def test_secrets_are_stored_but_not_printed(roost: Roost, output: tuple[str, ...]) -> None:
    command = (*SECRET, "--set=ssl.key.pem=\nhunter", "sasl.oauthbearer.client.secret=hunter")
    allowed = roost("program", "allow", "p", *output, "--env", "DB_PASSWORD=hunter", *command)
    for result in (allowed, roost("program", "list", *output)):
        assert "sasl.password=***" in result.out
        assert "hunter" not in result.out + result.err
    assert read_programs(Path(".roost/programs.toml"))["p"].command[1:] == command[2:]


def test_file_outside_the_state_directory_is_private_once_it_holds_a_secret(roost: Roost) -> None:
    """Until then, it stays readable for a proplet that runs as another user."""
    Path("p.toml").touch()
    Path("p.toml").chmod(0o644)
    for scope in ((), ("--file", "p.toml")):
        assert "private" not in roost("program", "allow", "p", *scope, "--", "true").err
    assert (mode(".roost/programs.toml"), mode("p.toml")) == (0o600, 0o644)
    allowed = roost("program", "allow", "q", "--file", "p.toml", *SECRET)
    assert mode("p.toml") == 0o600
    assert "p.toml is now private (mode 0600), because it holds a secret" in allowed.err
    assert "now private" not in roost("program", "allow", "r", "--file", "p.toml", *SECRET).err


def test_every_command_that_makes_the_file_private_reports_it(roost: Roost) -> None:
    file, scope = Path("p.toml"), ("--file", "p.toml")
    assert "now private" in roost("program", "allow", "p", *scope, *SECRET).err
    roost("program", "allow", "q", *scope, "--", "true")
    file.chmod(0o644)
    assert "now private" in roost("program", "remove", "q", *scope).err
    roost("program", "allow", "p", "--", "true")
    Path(".roost/programs.toml").chmod(0o644)
    assert "in Roost's state folder" in roost("program", "allow", "q", "--", "true").err


@pytest.mark.parametrize(("command", "expected"), [(SECRET, 0o600), (SECRET[:2], 0o644)])
def test_proplet_protects_an_existing_file_with_a_secret(
    roost: Roost, command: tuple[str, ...], expected: int
) -> None:
    file = Path("p.toml")
    roost("program", "allow", "p", "--file", file, *command)
    file.chmod(0o644)
    assert "p" in ProgramFiles([file]).current().entries
    assert mode(file) == expected


@pytest.mark.skipif(os.geteuid() != 0, reason="changing a file's owner needs root")
@pytest.mark.parametrize(
    ("owned", "expected"), [("data", (0o600, NOBODY, 0)), ("state", (0o640, 0, NOBODY))]
)
def test_proplet_can_read_a_private_file_written_with_sudo(
    roost: Roost, owned: str, expected: tuple[int, int, int]
) -> None:
    file = Path("data/programs.toml")
    Path(owned).mkdir()
    os.chown(owned, NOBODY, NOBODY)
    for command in (("allow", "p", "--file", file, *SECRET), ("remove", "p", "--file", file)):
        assert roost("program", *command).code == 0
        assert (mode(file), file.stat().st_uid, file.stat().st_gid) == expected
