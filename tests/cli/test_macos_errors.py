"""Errors that macOS raises where Linux does not, simulated in this process."""

import errno
import os
import signal
import socket
import ssl
import sys
from unittest.mock import Mock

import pytest
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.client.errors import NoBroker
from roost.client.mqtt.connection import BrokerConnection
from roost.doctor import connectivity
from roost.site import device_enrollment
from roost.supervisor.processes.child_process import ChildProcess, ProcessSpec

from tests.support.ports import free_port


@pytest.fixture(params=["darwin", "linux"])
def is_mac(request, monkeypatch):
    """Fail every connection with "No route to host"."""
    error = OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
    monkeypatch.setattr(socket, "create_connection", Mock(side_effect=error))
    monkeypatch.setattr(sys, "platform", request.param)
    return request.param == "darwin"


def test_enrollment_names_the_local_network_permission(is_mac):
    invitation = Mock(public_url="", host="127.0.0.1", port=free_port())
    with pytest.raises(NoBroker) as caught:
        device_enrollment._https_request(
            invitation, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "GET", "/"
        )
    assert ("Local Network" in str(caught.value)) == is_mac


def test_commands_name_the_local_network_permission(is_mac):
    with (
        pytest.raises(NoBroker) as caught,
        BrokerConnection.connect(f"mqtt://127.0.0.1:{free_port()}"),
    ):
        pass
    assert ("Local Network" in str(caught.value)) == is_mac


def test_enrolled_device_logs_the_local_network_permission_once(is_mac):
    settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{free_port()}")
    session = Mock(_settings=settings, _blocked=None, _is_stopping=False)
    for _ in range(2):
        Session._on_connect_fail(session, Mock(), None)
    assert str(session._log.error.call_args_list).count("System Settings") == is_mac


def test_doctor_names_the_local_network_permission(is_mac):
    settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{free_port()}", mdns="off")
    device = Mock(subject="proplet attic", settings={}, disconnected_at=None)
    finding = connectivity._explain_unreachable(
        device, settings, connectivity._find_reachable_address(settings)
    )
    assert ("Local Network" in str(finding)) == is_mac


def test_killing_a_zombie_group_ignores_permission_error(monkeypatch):
    killpg = Mock(side_effect=PermissionError(errno.EPERM, os.strerror(errno.EPERM)))
    monkeypatch.setattr(os, "killpg", killpg)
    child = ChildProcess(ProcessSpec("manager", ()))
    child.process = Mock(pid=123)
    child.kill()
    killpg.assert_called_once_with(123, signal.SIGKILL)


def test_signalling_a_zombie_ignores_permission_error():
    child = ChildProcess(ProcessSpec("manager", ()))
    child.process = Mock(send_signal=Mock(side_effect=PermissionError))
    child.signal(signal.SIGTERM)
    child.process.send_signal.assert_called_once_with(signal.SIGTERM)
