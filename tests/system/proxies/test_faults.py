"""Proxies that cut connections or refuse them."""

import pytest

from benchmarks.large.proxy import prepare_device, run_round
from benchmarks.large.synthetic_runs import check_mean
from tests.support.proxied_network import BLOCKS, ProxiedNetwork

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]


def test_transfers_survive_a_cut_every_minute(network: ProxiedNetwork) -> None:
    """The download and the upload each need 80 s, so neither finishes unless it resumes."""
    millions = 20
    network.start_squid()
    network.start_site()
    device = network.enroll("clinic")
    prepare_device(network, device, millions)
    network.server.host.limit_bandwidth(8)
    with network.cutting_connections(every_s=60):
        run_round(network, device)
    assert device.log.read_text().count("broker.disconnected") >= 2
    network.server.run("roost model pull latest --model clinic -o trained.safetensors")
    check_mean(network.server.home / "trained.safetensors", millions, 1, 1)


def test_the_doctor_and_the_log_name_each_refusal(network: ProxiedNetwork) -> None:
    """NET-003."""
    network.start_squid()
    network.start_site()
    device = network.enroll("clinic")
    network.start_proplet(device)

    def check_reported(text: str) -> None:
        diagnosis = " ".join(device.run("cd proplet; ! roost doctor 2>&1").split())
        assert text in diagnosis
        assert "the proxy proxy.example:3128" in diagnosis
        network.until(lambda: text in device.log.read_text())

    network.proxy.kill()
    check_reported("Connection refused")
    network.start_squid(rules="http_access deny all")
    check_reported("HTTP 403 Forbidden (ERR_ACCESS_DENIED)")
    network.start_squid(inspects=True, rules="")
    check_reported(BLOCKS["squid"].split()[0])
    network.start_squid(inspects=True)
    network.until(lambda: device.log.read_text().count("broker.connected") == 2)
    device.run("cd proplet; roost doctor")
    assert "public URL" not in network.server.run("roost doctor")
    assert "hunter2" not in device.log.read_text()


def test_the_servers_doctor_reports_a_reverse_proxy_without_websockets(
    network: ProxiedNetwork,
) -> None:
    network.start_site("--public-listen https://127.0.0.1:8880")
    server_block = BLOCKS["nginx"].replace("http://", "https://").replace("$http_upgrade", '""')
    network.start_nginx(network.server, server_block)
    assert "HTTP 426 Upgrade Required" in " ".join(network.server.run("roost doctor").split())
