"""`roost data local-broker` stores one declaration (STREAM-020)."""

from pathlib import Path

import pytest
from roost.proplet.adapters.streams.local_broker_file import read_declaration

COMMAND = ("data", "local-broker", "--file", "data/mounts.toml")
FILE = Path("data/local-broker.toml")
URL = "mqtt://127.0.0.1:1884"


def test_declare_show_and_remove(roost, monkeypatch):
    Path("password").write_bytes(b'\xef\xbb\xbfhunter"2\r\n')
    login = ("--username", "me", "--password-file", "password")
    assert roost(*COMMAND, URL, "--read", "$local/s/#", *login).code == 0
    assert FILE.stat().st_mode & 0o777 == 0o600
    FILE.write_bytes(b"\xef\xbb\xbf" + FILE.read_bytes().replace(b"\n", b"\r\n"))
    monkeypatch.setenv("ROOST_TOPIC_PREFIX", "site/")
    settings = read_declaration(FILE).settings
    assert (settings.password.get_secret_value(), settings.topic_prefix) == ('hunter"2', "")
    shown = roost(*COMMAND).out + roost(*COMMAND, "--json").out
    assert "read: s/#\n" in shown
    assert "hunter" not in shown
    FILE.write_text(f'url = "{URL}"\nimage = ["program:p"]')
    assert "local-broker.toml: image:" in roost(*COMMAND).err
    assert "no local broker" in roost(*COMMAND, "--remove").out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--reports"], "specify the broker's URL"),
        (["localhost", "--read", "a"], "must be mqtt://host:port"),
        (["mqtt://me:secret@localhost", "--read", "a"], "separately from the URL"),
        ([URL, "--read", "a#"], "read: invalid topic filter"),
        ([URL, "--remove"], "omit the URL"),
    ],
)
def test_invalid_declaration_is_not_stored(roost, arguments, message):
    assert message in roost(*COMMAND, *arguments).err
    assert not FILE.exists()
