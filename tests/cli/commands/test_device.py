"""`roost device invite` and `remove` on the broker's machine, while its broker is stopped."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.cli.commands.devices import device_remove
from roost.site.broker_folder import BrokerFolder

from tests.support.cli import Roost
from tests.support.ports import free_port


@pytest.fixture
def server(roost: Roost) -> Roost:
    """Return the `roost` command in a folder with a broker's configuration."""
    address = ("--listen", f"127.0.0.1:{free_port()}", "--host", "127.0.0.1")
    assert roost("broker", "setup", *address, "--loopback", free_port()).code == 0
    return roost


def test_invitation_prints_the_command_for_the_device(server: Roost) -> None:
    printed = server("device", "invite", "attic", "--no-qr").out
    assert "which becomes attic" in printed
    assert "\n  roost device join 'roost-join://" in printed


@pytest.mark.parametrize("command", ["device remove", "device remove --kind proplet"])
def test_remove_withdraws_an_invitation_without_a_broker(server: Roost, command: str) -> None:
    assert server("device", "invite", "attic", "--url").code == 0
    result = server(*command.split(), "attic", "--json")
    assert result.json == [{"proplet": "attic", "outcome": "uninvited"}]


def test_remove_with_a_broker_option_spares_the_local_proplet(server: Roost) -> None:
    assert server("device", "invite", "attic", "--url").code == 0
    other = f"mqtt://127.0.0.1:{free_port()}"
    result = server("device", "remove", "attic", "--kind", "proplet", "--broker", other)
    assert (result.code, "without --broker" in result.err) == (2, True)
    assert server("device", "remove", "attic").code == 0


def test_remove_spares_the_local_proplet_if_the_variable_selects_another_site(
    server: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert server("device", "invite", "attic", "--url").code == 0
    monkeypatch.setenv("ROOST_BROKER", f"mqtt://127.0.0.1:{free_port()}")
    is_phone, remove_phone = Mock(return_value=False), Mock()
    monkeypatch.setattr(device_remove, "_is_phone", is_phone)
    monkeypatch.setattr(device_remove, "_remove_phone", remove_phone)
    result = server("device", "remove", "attic")
    assert (result.code, "through ROOST_BROKER" in result.err) == (2, True)
    is_phone.return_value = True
    assert (server("device", "remove", "attic").code, remove_phone.call_count) == (0, 1)
    # With --kind proplet, the command ignores the variable.
    assert (
        server("device", "remove", "--kind", "proplet", "attic", "--json").json[0]["outcome"]
        == "uninvited"
    )


def test_remove_accepts_the_variable_if_it_selects_this_site(
    server: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert server("device", "invite", "attic", "--url").code == 0
    monkeypatch.setenv("ROOST_BROKER", BrokerFolder(Path(".roost/broker")).site().service_url)
    assert server("device", "remove", "attic", "--json").json[0]["outcome"] == "uninvited"


def test_remove_needs_the_kind_if_a_proplet_and_a_phone_share_the_name(
    server: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert server("device", "invite", "anna", "--url").code == 0
    monkeypatch.setattr(device_remove, "_is_phone", Mock(return_value=True))
    result = server("device", "remove", "anna")
    assert (result.code, "add --kind" in result.err) == (2, True)
    assert server("device", "remove", "anna", "--kind", "proplet").code == 0


@pytest.mark.parametrize("command", ["device remove", "device remove --kind proplet"])
def test_removing_a_proplet_needs_no_operator(
    server: Roost, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    assert server("device", "invite", "attic", "--url").code == 0
    for module in ("roost.cli.options", device_remove.__name__):
        monkeypatch.setattr(f"{module}.shared_site_login", Mock(side_effect=FileNotFoundError))
    assert server(*command.split(), "attic", "--json").json[0]["outcome"] == "uninvited"
