"""A malformed broker URL is a one-line error that does not show a password."""

import pytest
from pydantic import ValidationError
from roost.chassis.service import load_settings
from roost.chassis.settings import ServiceSettings
from roost.cli.app import main
from roost.protocol.task.request import TaskSpec
from roost.wire.message import summarize_validation_error

URLS = [
    "mqtt://user:secret#1@127.0.0.1:1883",
    "mqtt://localhost:1/secret@127.0.0.1",
    "mqtt://127.0.0.1:port",
    "mqtt://127.0.0.1:70000",
    "mqtt://[::1",
    "user:secret@127.0.0.1:1883",
    "mqtt://a..localhost",
]


@pytest.mark.parametrize("url", URLS)
@pytest.mark.parametrize("command", ["task list", "up", "work --node pc --dir pc"])
def test_command_rejects_a_malformed_url_without_showing_the_password(
    url, command, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    assert main([*command.split(), "--broker", url]) == 2
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith("error: ")
    assert "secret" not in line


@pytest.mark.parametrize("url", URLS)
def test_service_rejects_a_malformed_url_without_showing_the_password(url, monkeypatch, capsys):
    monkeypatch.setenv("ROOST_BROKER", url)
    with pytest.raises(SystemExit, match="2"):
        load_settings(ServiceSettings)
    [line] = capsys.readouterr().err.splitlines()
    assert line.startswith("ROOST_BROKER: ")
    assert "secret" not in line


def test_at_sign_in_an_image_reference_is_not_redacted():
    with pytest.raises(ValidationError) as raised:
        TaskSpec(image="oci://host/app@sha256:abc", mounts=("oci://host/app@x",))
    assert "***" not in summarize_validation_error(raised.value)
