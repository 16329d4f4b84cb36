"""`make test-helm`: install the chart in a real API server, and run what it rendered.

No kubelet runs; `pod.py` says what stands in for it.
"""

import json
import os
import re
import shutil
import sys
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families
from roost.site.tls.certificates import create_ca, issue_certificate

from tests.support.enrolled_devices import command, json_result, proplet
from tests.support.environment import minimal_environment
from tests.support.ports import free_port
from tests.support.postgresql import postgresql
from tests.support.processes import Process
from tests.support.programs import require_program
from tests.support.proxied_network import BLOCKS
from tests.support.seaweedfs import s3_bucket
from tests.support.waiting import DEADLINE_S, wait_until

from . import images
from .kubernetes import CHART, running_api_server
from .machine import may_make_containers
from .pod import Pod

__all__ = ["postgresql", "s3_bucket"]
pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

ADDRESSES = [f"127.44.{os.getpid() % 250}.{number}" for number in (1, 2)]
LEASED = ("manager", "coordinator", "model-server", "sum-server")
ORIGIN = "https://app.example"


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """Return the /opt/roost that the Dockerfile builds by default."""
    if (uv := images.find_uv()) is None or not may_make_containers():
        pytest.skip("SKIPPED LOUDLY: needs uv, and root, `ip` and `unshare`")
    folder = tmp_path_factory.mktemp("image")
    yield images.build("roost-cli", images.context(folder / "src"), folder, uv)
    shutil.rmtree(folder)


@pytest.fixture(scope="module")
def tools(image, tmp_path_factory):
    with running_api_server(tmp_path_factory.mktemp("kubernetes")) as running:
        yield running


@pytest.fixture
def install(tools, image, tmp_path, s3_bucket):
    """Return a function that installs a release, and one that starts a pod of it."""
    with ExitStack() as stack:

        def install_release(name, values):
            env = s3_bucket.environment()
            s3 = {
                "url": env.pop("ROOST_BLOB_URL"),
                "accessKeyId": env.pop("AWS_ACCESS_KEY_ID"),
                "secretAccessKey": env.pop("AWS_SECRET_ACCESS_KEY"),
            }
            values |= {
                "image": {"repository": "roost"},
                "listenAddress": "$(POD_IP)",
                "dashboard": {"port": free_port(), "corsOrigins": [ORIGIN]},
                "s3": s3,
                "extraEnv": [{"name": key, "value": value} for key, value in env.items()],
            }
            tools.output("helm", "install", name, CHART, "--values=-", stdin=json.dumps(values))
            template = tools.get("statefulset", name)["spec"]["template"]
            # Creating a pod makes the API server enforce the `restricted` security standard.
            metadata = {**template["metadata"], "name": f"{name}-0"}
            pod = {"apiVersion": "v1", "kind": "Pod", **template, "metadata": metadata}
            tools.output("kubectl", "create", "--filename=-", stdin=json.dumps(pod))
            spec = tools.get("pod", f"{name}-0")["spec"]

            def start_pod(ip):
                started = Pod(tools, spec, image, tmp_path / ip, ip)
                stack.callback(started.kill)
                return started

            return start_pod

        yield install_release


@contextmanager
def broker_host(folder, store_url, address):
    argv = [sys.executable, "-m", "roost.cli", "broker", "serve", "--listen", address]
    env = {**os.environ, "ROOST_STORE_URL": store_url, "ROOST_STATE": str(folder)}
    with Process(argv, env=env) as process:
        try:
            yield
        finally:
            process.terminate()


@contextmanager
def ingress_controller(folder, pod_port):
    """Run nginx in front of both pods, and yield its URL."""
    now, address = datetime.now(UTC), f"127.0.0.1:{free_port()}"
    pem, config = folder / "ingress.pem", folder / "nginx.conf"
    pem.write_bytes(b"".join(issue_certificate(create_ca("public", now), ["127.0.0.1"], now)))
    server = BLOCKS["nginx"].replace("443", address).replace("127.0.0.1:8880", "pods")
    server = re.sub(r"/etc/nginx/\w+\.pem", str(pem), server)
    pods = f"server {ADDRESSES[0]}:{pod_port} max_fails=0; server {ADDRESSES[1]}:{pod_port} backup;"
    config.write_text(
        f"daemon off; master_process off; pid {folder}/nginx.pid; error_log stderr; events {{}}\n"
        f"http {{ access_log off; upstream pods {{ {pods} }} {server} }}"
    )
    with Process([require_program("nginx"), "-e", "stderr", "-c", config]) as process:
        try:
            yield f"https://{address}"
        finally:
            process.terminate()


def metrics(pod, service):
    families = text_string_to_metric_families(pod.get(service, "/metrics").text)
    samples = (sample for family in families for sample in family.samples)
    return {(s.name, s.labels.get("event") or s.labels.get("model")): s.value for s in samples}


def await_role(pod, leader):
    wait_until(
        lambda: all(metrics(pod, name).get(("roost_leader", None)) == leader for name in LEASED),
        details=pod.log,
    )


def await_ready(pod):
    for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
        pod.await_probe(probe)


def create_digits(folder: Path) -> Path:
    json_result("data", "digits", "--proplets", 1, "--state", folder)
    return folder / "proplets/proplet-1/data"


def run_round(pod, *options):
    wait_until(
        lambda: '"online"' in pod.exec("roost", "device", "list", "--json").stdout, details=pod.log
    )
    output = pod.exec("roost", "round", "start", "--on=attic", "--json", *options).stdout
    return json.loads(output.splitlines()[-1])


@pytest.mark.parametrize("host", ["", "fleet.example"], ids=["direct", "ingress"])
def test_a_site_enrolls_a_device_trains_and_fails_over(install, postgresql, tmp_path, host):
    store_url, site = postgresql.new_store_url(), ADDRESSES[0]
    broker = {"url": f"mqtts://{site}:{free_port(2)}"}
    ingress = {"host": host, "port": free_port()}
    values = {"postgresql": {"url": store_url}, "broker": broker, "ingress": ingress}
    start_pod = install("public-roost" if host else "roost", values)
    with ExitStack() as stack:
        first = start_pod(site)
        stack.enter_context(broker_host(tmp_path / "broker", store_url, site))
        await_ready(first)
        await_role(first, 1)
        second = start_pod(ADDRESSES[1])
        await_ready(second)
        await_role(second, 0)

        invited = second.exec("roost", "device", "invite", "attic", "--json").stdout
        invitation, device = json.loads(invited.splitlines()[0])["line"], tmp_path / "attic"
        if host:
            assert invitation.endswith(f"?via=https://{host}")
            url = stack.enter_context(ingress_controller(tmp_path, ingress["port"]))
            invitation = invitation.replace(f"https://{host}", url)

        def join():
            with command(
                "device", "join", invitation, "--dir", device, env=minimal_environment()
            ) as process:
                process.communicate(timeout=DEADLINE_S)
            return process.returncode == 0

        wait_until(join, details=first.log)
        shutil.copytree(create_digits(tmp_path / "digits"), device / "data", dirs_exist_ok=True)
        stack.enter_context(proplet(device / "proplet.env"))
        first.exec("roost", "model", "init", "--arch=mlp", "--layers=64,32,10")
        assert run_round(first)["model_version"] == 1

        first.kill()
        await_role(second, 1)
        assert run_round(second)["model_version"] == 2
        second.exec("roost", "workload", "reload")

        token = second.exec("cat", "/state/roost/dashboard/viewer-token").stdout.strip()
        headers = {"Origin": ORIGIN, "Authorization": f"Bearer {token}"}
        response = second.get("http", "/api/v1/session", headers=headers)
        assert response.json()["role"] == "viewer"
        assert response.headers["access-control-allow-origin"] == ORIGIN

        # The alert rules need these series.
        failing = ("--on=attic", "--rounds=1", '--hyperparams={"dataset": "missing"}')
        assert ("roost_model_accuracy", "global_model") in metrics(second, "coordinator")
        result = second.exec("roost", "experiment", "start", *failing, check=False)
        wait_until(
            lambda: ("roost_events_total", "experiment.failed") in metrics(second, "coordinator"),
            details=lambda: result.stdout + result.stderr,
        )


def test_a_server_trains_with_the_users_broker_and_secret(
    install, tools, postgresql, broker, tmp_path
):
    secret = f"--from-literal=ROOST_STORE_URL={postgresql.new_store_url()}"
    tools.output("kubectl", "create", "secret", "generic", "storage", secret)
    values = {"existingSecret": "storage", "broker": {"url": broker.url, "enrollment": False}}
    pod = install("other-roost", values | {"standbys": 0})(ADDRESSES[0])
    await_ready(pod)
    settings = tmp_path / "proplet.env"
    settings.write_text(
        f"ROOST_BROKER={broker.url}\nROOST_PROPLET_ID=attic\nROOST_STATE_DIR={tmp_path / 'state'}\n"
        f"ROOST_DATA_DIR={create_digits(tmp_path / 'digits')}\n"
    )
    with proplet(settings):
        pod.exec("roost", "model", "init", "--arch=mlp", "--layers=64,32,10")
        assert run_round(pod)["model_version"] == 1
