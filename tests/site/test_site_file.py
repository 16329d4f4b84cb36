"""Reading and updating `roost.toml`."""

import os
from pathlib import Path

import pytest
from roost.client.errors import UsageError
from roost.site.site_file import KEYS, load_trusted_options, read_options, store_options


@pytest.fixture
def file(tmp_path: Path) -> Path:
    file = tmp_path / "roost.toml"
    file.touch(0o600)
    return file


def test_a_new_file_is_private_and_explains_every_option(tmp_path: Path) -> None:
    """UPKEEP-020."""
    file = tmp_path / "roost.toml"
    options = {"listen": "127.0.0.1:9883", "alert_command": "echo \"$A\" 'b'\nc", "backups": None}
    store_options(file, options)
    assert (load_trusted_options(file), file.stat().st_mode & 0o777) == (options, 0o600)
    assert 'next two ports.\nlisten = "127.0.0.1:9883"\n' in file.read_text()
    for key in set(KEYS) - set(options):
        file.write_text(file.read_text().replace(f"\n# {key} = ", f"\n{key} = "))
    assert set(read_options(file)) == set(KEYS), "every example is valid"


@pytest.mark.parametrize(("start", "newline"), [("", "\n"), ("\ufeff", "\r\n")])
def test_an_update_keeps_comments_and_other_lines(file: Path, start: str, newline: str) -> None:
    lines = ["# mine", 'listen = "127.0.0.1"  # the VPN', "alert_after = 5", "backups = 'daily'"]
    file.write_bytes((start + newline.join(lines)).encode())
    store_options(file, {"listen": None, "phones": True})
    lines[1] = 'listen = "off"  # the VPN'
    assert file.read_bytes().decode() == newline.join([*lines, "phones = true", ""])
    assert read_options(file)["backups"] == str(file.parent / "daily")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"lisen = '::'", "unknown option 'lisen'; use listen"),
        (b"public-url = 'https://a'", "use public_url"),
        (b"[site]\nlisten = '::'", "unknown option 'site'; remove it"),
        (b"listen = 0.0.0.0", "invalid TOML.*text in quotes"),
        (b"listen = '::", "invalid TOML"),
        (b"listen = 8883", "must be text in quotes. Example: listen = "),
        (b"listen = 'hub'", "not an IP address"),
        (b"hosts = [1]", "host names"),
        (b"hosts = ['https://a']", "omit the scheme"),
        (b"dashboard_port = 70000", "must be a port number, auto or off"),
        (b"phones = 'no'", "true or false"),
        (b"alert_after = nan", "at least 1"),
        (b"alert_after = true", "at least 1"),
        (b"alert_url = 'ntfy.sh'", "must start with http"),
        (b'alert_command = "\\u0000"', "must be text"),
        (b"backups = '\xe4'", "save the file as UTF-8"),
    ],
)
def test_a_mistake_names_its_line_and_the_fix(file: Path, line: bytes, message: str) -> None:
    file.write_bytes(b"# listen = 1\nalert_info = false\n" + line)
    with pytest.raises(UsageError, match=f"roost.toml, line 3: .*{message}"):
        load_trusted_options(file)


@pytest.mark.parametrize("mode", [0o620, 0o602])
def test_a_file_that_others_can_write_is_refused(file: Path, mode: int) -> None:
    """UPKEEP-021."""
    file.chmod(mode)
    for use in (load_trusted_options, lambda file: store_options(file, {"phones": True})):
        with pytest.raises(UsageError, match=r"other users can write it.*chmod 600"):
            use(file)


def test_a_file_of_another_user_is_refused(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: file.stat().st_uid + 1)
    with pytest.raises(UsageError, match="belongs to another user"):
        load_trusted_options(file)


def test_a_readable_file_is_made_private(file: Path) -> None:
    file.chmod(0o644)
    load_trusted_options(file)
    assert file.stat().st_mode & 0o777 == 0o600


def test_a_folder_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="not a regular file"):
        load_trusted_options(tmp_path)


@pytest.mark.parametrize(
    "value",
    [" = " + "[" * 100_000, " = " + "{a=" * 100_000, ".a" * 300 + " = 1", " = " + "9" * 5000],
    ids=["arrays", "tables", "keys", "digits"],
)
def test_an_extreme_value_is_a_mistake_like_any_other(file: Path, value: str) -> None:
    file.write_text(f"hosts{value}")
    with pytest.raises(UsageError, match=r"invalid TOML: (nested too deeply|a number is too long)"):
        load_trusted_options(file)
