"""The Helm chart renders, and rejects values that cannot work."""

import json
import subprocess

import pytest
from ruamel.yaml import YAML

from .kubernetes import CHART, Tools, running_api_server

pytestmark = pytest.mark.extra

VALUES = {
    "image": {"repository": "registry.example/roost"},
    "postgresql": {"url": "postgresql://roost:hunter2@db.example/roost"},
    "s3": {"url": "s3://roost/site", "accessKeyId": "key", "secretAccessKey": "hunter2"},
    "broker": {"url": "mqtts://roost.example:9883"},
}


def helm(tmp_path, *arguments):
    return Tools(tmp_path).run("helm", *arguments, CHART, "--values=-", stdin=json.dumps(VALUES))


def render(tmp_path, *options):
    result = helm(tmp_path, "template", "lab", *options)
    assert result.returncode == 0, result.stderr
    objects = filter(None, YAML(typ="safe").load_all(result.stdout))
    return {(item["kind"], item["metadata"]["name"]): item for item in objects}


def test_the_chart_passes_lint(tmp_path):
    result = helm(tmp_path, "lint", "--strict")
    assert result.returncode == 0, result.stdout + result.stderr


def test_credentials_appear_only_in_the_secret(tmp_path):
    objects = render(tmp_path)
    assert "hunter2" not in json.dumps(list(objects.values()))
    names = {"ROOST_STORE_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"}
    assert objects["Secret", "lab-roost-env"]["data"].keys() == names


def test_the_service_exposes_enrollment_two_ports_above_the_broker(tmp_path):
    ports = render(tmp_path)["Service", "lab-roost"]["spec"]["ports"]
    assert {port["name"]: port["port"] for port in ports} == {"http": 8080, "enrollment": 9885}


def test_a_load_balancer_has_no_affinity_and_no_plain_http(tmp_path):
    service = render(tmp_path, "--set=service.type=LoadBalancer")["Service", "lab-roost"]["spec"]
    assert service["sessionAffinity"] == "None"
    assert [port["name"] for port in service["ports"]] == ["enrollment"]


def test_the_ingress_leads_to_the_public_port(tmp_path):
    objects = render(tmp_path, "--set=ingress.host=fleet.example,ingress.tlsSecret=fleet-tls")
    ingress = objects["Ingress", "lab-roost"]["spec"]
    assert ingress["tls"] == [{"hosts": ["fleet.example"], "secretName": "fleet-tls"}]
    backend = ingress["rules"][0]["http"]["paths"][0]["backend"]["service"]
    ports = objects["Service", backend["name"]]["spec"]["ports"]
    (target,) = (port["targetPort"] for port in ports if port["name"] == backend["port"]["name"])
    (server,) = objects["StatefulSet", "lab-roost"]["spec"]["template"]["spec"]["containers"]
    assert {"name": target, "containerPort": 8880} in server["ports"]
    assert "--public-url=https://fleet.example" in server["args"]
    assert "--public-listen=http://0.0.0.0:8880" in server["args"]


def test_phones_get_no_port_by_default(tmp_path):
    assert "phone" not in json.dumps(render(tmp_path)["StatefulSet", "lab-roost"])
    assert ("Service", "lab-roost-phones") not in render(tmp_path)


@pytest.mark.parametrize("ingress", ["", "fleet.example"])
def test_phones_are_routed_to_the_only_pod_that_runs_the_bridge(tmp_path, ingress):
    objects = render(tmp_path, f"--set=phones.enabled=true,ingress.host={ingress}")
    service = objects["Service", "lab-roost-phones"]["spec"]
    (server,) = objects["StatefulSet", "lab-roost"]["spec"]["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in server["ports"]}
    targets = [ports[port["targetPort"]] for port in service["ports"]]
    assert targets == ([8880] if ingress else [8470, 8471])
    if ingress:
        route = objects["Ingress", "lab-roost"]["spec"]["rules"][0]["http"]["paths"][0]
        assert (route["path"], route["backend"]["service"]["name"]) == (
            "/phone",
            "lab-roost-phones",
        )
    (tmp_path / "roost").symlink_to("/bin/echo")

    def arguments(pod):
        env = {"PATH": f"{tmp_path}:/bin", "POD_NAME": pod}
        command = [*server["command"], *server["args"]]
        return subprocess.check_output(command, env=env, text=True).split()

    selected = service["selector"]["statefulset.kubernetes.io/pod-name"]
    assert arguments(selected) == ["up", *server["args"], "--phones"]
    assert arguments("lab-roost-1") == ["up", *server["args"]]


def test_standbys_add_replicas_and_a_disruption_budget(tmp_path):
    for standbys in (0, 2):
        objects = render(tmp_path, f"--set=standbys={standbys}")
        assert objects["StatefulSet", "lab-roost"]["spec"]["replicas"] == standbys + 1
        assert (("PodDisruptionBudget", "lab-roost") in objects) == bool(standbys)


@pytest.mark.parametrize(
    ("setting", "error"),
    [
        ("standby=1", "standby"),
        ("standbys=-1", "standbys"),
        ("image.repository=", "set image.repository"),
        ("postgresql.url=", "set postgresql.url"),
        ("s3.url=", "set s3.url"),
        ("s3.accessKeyId=", "set both"),
        ("broker.url=mqtts://roost.example", "does not match"),
        ("broker.url=mqtt://roost.example:1883", "enrollment needs mqtts://"),
        ("ingress.host=a.example,broker.enrollment=false", "needs broker.enrollment"),
        ("phones.enabled=true,broker.enrollment=false", "phones.enabled needs"),
        ("broker.username=me", "set broker.enrollment=false"),
        ("dashboard.corsOrigins={*}", "corsOrigins"),
    ],
)
def test_invalid_values_are_rejected(tmp_path, setting, error):
    result = helm(tmp_path, "template", f"--set={setting}")
    assert result.returncode != 0
    assert error in result.stderr


@pytest.mark.system
@pytest.mark.thorough
def test_an_api_server_accepts_the_chart_and_admits_its_pod(tmp_path):
    with running_api_server(tmp_path) as tools:
        for action in ("install", "upgrade"):
            result = helm(tmp_path, action, "--set=s3.caCertificate=PEM", "roost")
            assert result.returncode == 0, result.stderr
        template = tools.get("statefulset", "roost")["spec"]["template"]
        pod = {"apiVersion": "v1", "kind": "Pod", **template, "metadata": {"name": "roost-0"}}
        create = ("kubectl", "create", "--dry-run=server", "--filename=-")
        tools.output(*create, stdin=json.dumps(pod))
        pod["spec"]["securityContext"] = {}
        assert "violates PodSecurity" in tools.run(*create, stdin=json.dumps(pod)).stderr
