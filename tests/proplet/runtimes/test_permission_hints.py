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
def test_missing_permission_error_suggests_the_option(
    tmp_path: Path, code: str, option: str | None
) -> None:
    tmp_path.chmod(0o755)
    outcome = run(python(tmp_path, code), tmp_path)
    told = re.search(r"`roost program allow` .*(--[a-z]+)", outcome.message)
    assert (told and told[1]) == option, outcome.message


def test_hint_is_given_only_for_restrictions_in_effect(tmp_path: Path) -> None:
    said, plain = "rm: cannot remove 'a.log': Permission denied", entry(tmp_path, ["/bin/true"])
    assert "--user" in (permission_hint(said, plain, sandboxed=False, own_user=True) or "")
    assert permission_hint(said, plain, sandboxed=True, own_user=False) is None
    free = plain.model_copy(update={"write": ("/",), "read": ("/",), "network": True})
    for number in (errno.EROFS, errno.ENOENT, errno.ENETUNREACH):
        assert permission_hint(os.strerror(number), plain, sandboxed=True, own_user=True)
        assert not permission_hint(os.strerror(number), plain, sandboxed=False, own_user=True)
        assert not permission_hint(os.strerror(number), free, sandboxed=True, own_user=True)


def test_read_only_error_for_a_dedicated_user_suggests_user_and_write(tmp_path: Path) -> None:
    """Regression: with --write alone, the next run failed because --user was missing."""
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
def test_errors_of_common_commands_get_the_right_hint(
    tmp_path: Path, said: str, option: str
) -> None:
    """Regression: shell redirection and curl got no hint, and `touch` got --read."""
    plain = entry(tmp_path, ["/bin/true"])
    told = permission_hint(said, plain, sandboxed=True, own_user=False) or ""
    assert re.findall("--[a-z]+", told) == [option]


def test_read_only_error_on_an_allowed_path_gets_no_hint(tmp_path: Path) -> None:
    plain = entry(tmp_path, ["/bin/true"], write=["/mnt/usb"])
    said = "cp: cannot create regular file '/mnt/usb/a': Read-only file system"
    assert permission_hint(said, plain, sandboxed=True, own_user=True) is None
    assert permission_hint(said.replace("usb", "b"), plain, sandboxed=True, own_user=True)


def test_file_not_found_hint_is_conditional_on_the_file_existing(tmp_path: Path) -> None:
    """A typo in a path gives the same error, and no permission would fix it."""
    said, plain = "No such file or directory: 'dat/a.csv'", entry(tmp_path, ["/bin/true"])
    told = permission_hint(said, plain, sandboxed=True, own_user=False)
    assert told is not None
    assert told.startswith("if the file exists")


def test_missing_allowed_device_is_reported_as_unplugged(tmp_path: Path) -> None:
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
def test_unreadable_file_reported_as_missing_suggests_the_user_option(
    tmp_path: Path, path: str, options: list[str], *, own_user: bool
) -> None:
    """The safetensors library reports every failure to open a file as FileNotFoundError."""
    plain = entry(tmp_path, ["/bin/true"])
    (tmp_path / "work/link").symlink_to(tmp_path)
    line = f"FileNotFoundError: No such file or directory: {path}"
    hint = permission_hint(line, plain, sandboxed=True, own_user=own_user) or ""
    assert re.findall("--[a-z]+", hint) == options
    assert ("chmod a+r" in hint) == (options == ["--user"])
