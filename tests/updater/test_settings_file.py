"""The settings that a proplet reads itself when SELinux keeps systemd from reading them."""

import shlex
from pathlib import Path

import pytest
from roost.updater.launch import launch
from roost.updater.settings_file import SETTINGS_FILE_VARIABLE, parse_settings

UNQUOTED = ['{"a": 1}', "http://a/ http://b/", "a&b", "$HOME `id`", "a #b", "it's", ""]


@pytest.mark.parametrize("value", UNQUOTED)
def test_a_value_is_literal_with_or_without_quotes(value: str) -> None:
    text = f"# A=comment\r\nA={value}\r\n\nB={shlex.quote(value)}\n"
    assert parse_settings(text, has_comments=False) == {"A": value, "B": value}
    assert parse_settings(text)["B"] == value


def test_a_file_for_the_shell_may_export_and_comment_its_values() -> None:
    text = "export A=1 # the owner's choice\nB='x #y' # note\nC=a#b\nD=two words\n"
    assert parse_settings(text) == {"A": "1", "B": "x #y", "C": "a#b", "D": "two words"}


def test_the_launcher_reads_the_file_only_if_systemd_has_not(tmp_path: Path) -> None:
    file, state = tmp_path / "settings", str(tmp_path / "state")
    file.write_text(f"ROOST_STATE_DIR={shlex.quote(state)}\nA=file\n")
    unread = {SETTINGS_FILE_VARIABLE: str(file)}
    read = unread | {"ROOST_STATE_DIR": state, "A": "systemd"}
    launch(unread)
    launch(read)
    assert unread == {"ROOST_STATE_DIR": state, "A": "file"}
    assert read == {"ROOST_STATE_DIR": state, "A": "systemd"}


def test_a_missing_file_stops_the_proplet(tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match=r"cannot read .*missing"):
        launch({SETTINGS_FILE_VARIABLE: str(tmp_path / "missing")})
