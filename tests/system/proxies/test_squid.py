"""One device behind a real Squid that inspects TLS. test_matrix.py has the other combinations."""

import pytest

from tests.support.proxied_network import SERVER_ADDRESS, ProxiedNetwork

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_a_device_whose_only_route_is_a_proxy_enrolls_and_runs_tasks(
    network: ProxiedNetwork,
) -> None:
    """NET-002, NET-003, NET-004, NET-006."""
    network.start_squid(inspects=True)
    network.start_site()
    server, device = network.server, network.enroll("clinic")
    assert "unreachable" in device.run(f"! ip route get {SERVER_ADDRESS} 2>&1")
    device.run("roost program allow env --file proplet/data/programs.toml -- env")
    network.start_proplet(device)
    task_environment = server.run("roost task run program:env --on clinic")
    assert "PATH=" in task_environment
    assert "https://roost.example/tunnel/8885" in network.access_log

    curl = f"curl -so /dev/null -w %{{http_code}} --cacert {network.public_ca}"
    public = f"{curl} https://roost.example/api/v1/now"
    token = '-H "Authorization: Bearer $(cat .roost/dashboard/viewer-token)"'
    assert server.run(f"{curl} http://127.0.0.1:8080/api/v1/now") == "200"
    assert server.run(f"{public} -H 'Host: 127.0.0.1:8080' -H 'X-Real-IP: 127.0.0.1'") == "401"
    assert server.run(f"{public} {token}") == "200"

    device.run("sed -i s/hunter2/hunter2-old/ proplet/proplet.env")
    diagnosis = device.run("cd proplet; ! roost doctor 2>&1")
    refusal = "the proxy proxy.example:3128 refused to connect to roost.example:443: HTTP 407"
    assert refusal in " ".join(diagnosis.split())
    assert "hunter2" not in diagnosis + task_environment + device.log.read_text()
    assert device.run("grep -rl hunter2 . | xargs stat -c '%a %n'") == "600 ./proplet/proplet.env\n"
