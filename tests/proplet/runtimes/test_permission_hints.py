"""A failure for want of a right names the option by which a device's owner gives it."""

import errno
import os
import re
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.permission_hints import permission_hint

from tests.proplet.programs import entry, sandboxed

from .test_programs import python, run


@sandboxed
@pytest.mark.parametrize(
    ("code", "option"),
    [
        ("open('model.pt', 'w')", "--write"),
        ("open('/var/log/sensor.log')", "--read"),
        ("open('/dev/i2c-1')", "--device"),
        ("import socket; socket.create_connection(('127.0.0.1', 1), 5)", "--network"),
        ("raise ValueError('Read the manual')", None),
    ],
)
def test_a_right_that_is_missing_is_named(tmp_path: Path, code: str, option: str | None) -> None:
    """By hand the same command works, and the system's words do not lead to the owner."""
    tmp_path.chmod(0o755)
    outcome = run(python(tmp_path, code), tmp_path)
    told = re.search(r"`roost program allow` .*(--[a-z]+)", outcome.message)
    assert (told and told[1]) == option, outcome.message


def test_who_runs_as_nobody_known_is_told(tmp_path: Path) -> None:
    """Files of the owner are closed to such a user; whoever has all rights is told nothing."""
    said, plain = "rm: cannot remove 'a.log': Permission denied", entry(tmp_path, ["/bin/true"])
    assert "--user" in (permission_hint(said, plain, sandboxed=False, own_user=True) or "")
    assert permission_hint(said, plain, sandboxed=True, own_user=False) is None
    free = plain.model_copy(update={"write": ("/",), "read": ("/",), "network": True})
    for number in (errno.EROFS, errno.ENOENT, errno.ENETUNREACH):
        assert permission_hint(os.strerror(number), plain, sandboxed=True, own_user=True)
        assert not permission_hint(os.strerror(number), plain, sandboxed=False, own_user=True)
        assert not permission_hint(os.strerror(number), free, sandboxed=True, own_user=True)


def test_a_script_that_saves_files_is_told_of_both_options(tmp_path: Path) -> None:
    """Regression: with --write alone the next run failed for want of --user."""
    said, plain = "OSError: Read-only file system: 'model.pt'", entry(tmp_path, ["/bin/true"])
    both = permission_hint(said, plain, sandboxed=True, own_user=True) or ""
    assert re.findall("--[a-z]+", both) == ["--user", "--write"]
    alone = permission_hint(said, plain, sandboxed=True, own_user=False) or ""
    assert re.findall("--[a-z]+", alone) == ["--write"]


@pytest.mark.parametrize(
    ("said", "option"),
    [
        ("sh: 1: cannot create /var/log/a: Directory nonexistent", "--write"),
        ("sh: can't create /var/log/a: nonexistent directory", "--write"),
        ("touch: cannot touch '/var/log/a': No such file or directory", "--write"),
        ("mkdir: cannot create directory '/srv/a': No such file or directory", "--write"),
        ("curl: (7) Failed to connect to pi port 80 after 0 ms: Couldn't connect to", "--network"),
        ("curl: (7) Failed to connect to pi port 80: Could not connect to server", "--network"),
    ],
)
def test_the_words_of_common_commands_are_known(tmp_path: Path, said: str, option: str) -> None:
    """Regression: a shell's redirection and curl were told nothing, and `touch` of --read."""
    plain = entry(tmp_path, ["/bin/true"])
    told = permission_hint(said, plain, sandboxed=True, own_user=False) or ""
    assert re.findall("--[a-z]+", told) == [option]


def test_a_disk_that_is_read_only_lacks_no_right(tmp_path: Path) -> None:
    """Regression: the owner was told to allow what was allowed."""
    plain = entry(tmp_path, ["/bin/true"], write=["/mnt/usb"])
    said = "cp: cannot create regular file '/mnt/usb/a': Read-only file system"
    assert permission_hint(said, plain, sandboxed=True, own_user=True) is None
    assert permission_hint(said.replace("usb", "b"), plain, sandboxed=True, own_user=True)


def test_a_file_may_just_be_missing(tmp_path: Path) -> None:
    """A slip in a script's path looks the same, and no right would help there.

    Regression: it was told as a missing right, and the wrong path was looked for last.
    """
    said, plain = "No such file or directory: 'dat/a.csv'", entry(tmp_path, ["/bin/true"])
    told = permission_hint(said, plain, sandboxed=True, own_user=False)
    assert told is not None
    assert told.startswith("if the file exists")


def test_a_device_that_was_unplugged_lacks_no_right(tmp_path: Path) -> None:
    """Regression: the owner was told to name with --device what was named."""
    plain = entry(tmp_path, ["/bin/true"], devices=["/dev/ttyUSB0"])
    said = "/bin/cat: /dev/ttyUSB0: No such file or directory"
    assert "plugged in" in (permission_hint(said, plain, sandboxed=True, own_user=True) or "")
    assert "--device" in (
        permission_hint(said.replace("0", "1"), plain, sandboxed=True, own_user=True) or ""
    )


@pytest.mark.parametrize(
    ("path", "own_user", "options"),
    [
        ("ckpt/model.safetensors", True, ["--user"]),
        ('"ckpt/model.safetensors"', True, ["--user"]),
        ("ckpt/model.safetensors", False, ["--read"]),
        ("../ckpt/model.safetensors", True, ["--read"]),
        ("link/model.safetensors", True, ["--read"]),
    ],
)
def test_an_unreadable_file_that_is_reported_as_missing(
    tmp_path: Path, path: str, options: list[str], *, own_user: bool
) -> None:
    """The safetensors library reports every failure to open a file as FileNotFoundError."""
    plain = entry(tmp_path, ["/bin/true"])
    (tmp_path / "work/link").symlink_to(tmp_path)
    line = f"FileNotFoundError: No such file or directory: {path}"
    hint = permission_hint(line, plain, sandboxed=True, own_user=own_user) or ""
    assert re.findall("--[a-z]+", hint) == options
    assert ("chmod a+r" in hint) == (options == ["--user"])
