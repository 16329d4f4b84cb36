"""compose.yaml and the demonstration under Docker Engine and Compose: `make test-containers`.

pytest does not collect this file by itself, because building the images takes minutes and 3 GB.
The manual's commands run as printed, except that the images are already built.
"""

# ruff: noqa: D101, D102 - as in test_*.py files, the names describe the tests

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.waiting import DEADLINE_S, wait_until

from . import compose, docker_engine
from .docker_engine import ADDRESS, DockerHost

GUIDE: Final = "docs/guides/operations/deployment.md"
PROPLETS: Final = ("proplet-1", "proplet-2", "proplet-3")
OPERATOR: Final = "docker compose run --rm operator roost"
SERVER: Final = "docker compose run --rm set-up roost"
UP: Final = "docker compose up --no-build --wait"
CONTAINER_USER: Final = 10001


def printed_block(page: str, heading: str, language: str = "sh") -> str:
    """Return the first code block under a page's heading."""
    section = (compose.ROOT / page).read_text("utf-8").partition(f"# {heading}\n")[2]
    block = re.search(rf"```{language}\n(.*?)```", section, re.DOTALL)
    assert block is not None, heading
    return block[1].replace("--build", "--no-build").replace("roost.example", ADDRESS)


def last_json(output: str) -> Any:
    return json.loads(output.splitlines()[-1])


def logs(host: DockerHost, service: str = "") -> str:
    return host.run(f"docker compose logs --tail 200 {service}")


def published_ports(host: DockerHost) -> set[str]:
    return set(re.findall(r"(\S+)->", host.run("docker ps --format '{{.Ports}}'")))


def run_round(host: DockerHost, *devices: str, options: str = "") -> dict[str, Any]:
    """Run a round that needs the update of each device, and return its outcome."""
    command = f"{OPERATOR} round start --on {','.join(devices)} --json {options}"
    outcome: dict[str, Any] = last_json(host.run(command))
    assert outcome["outcome"] == "completed", outcome
    return outcome


def await_online(host: DockerHost, device: str, container: str) -> None:
    watch = f"mosquitto_sub -t proplets/{device}/presence -C 1 -W 5"
    wait_until(
        lambda: '"online"' in host.attempt(f"docker compose exec -T broker {watch}").stdout,
        details=lambda: host.run(f"docker logs {container} 2>&1"),
        deadline_s=3 * DEADLINE_S,
        max_pause_s=0.5,
    )


def device_folder(host: DockerHost, name: str) -> Path:
    """Create a device's folder, with a copy of the first proplet's dataset."""
    folder = host.folder / name
    folder.mkdir()
    host.run(f"docker compose cp proplet-1:/roost/proplets/proplet-1/data {folder}/data")
    host.run(f"chown -R {CONTAINER_USER}:{CONTAINER_USER} {folder}")
    return folder


def start_phone(host: DockerHost) -> None:
    """Start a simulated phone. It is invited on the server, and connects to the published port."""
    host.run(
        "docker compose run --detach --name phone --volume ./phone-1:/roost/phones "
        "--volume ./phone-1:/roost/proplets/phone-1 set-up roost phone simulate 1"
    )
    await_online(host, "phone-1", "phone")


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    """A shell in a copy of the Compose files, on a host whose engine has the images."""
    programs = (docker_engine.DOCKERD, docker_engine.COMPOSE_PLUGIN, "podman", "mosquitto_pub")
    if os.geteuid() != 0 or not all(map(shutil.which, programs)):
        pytest.skip("SKIPPED LOUDLY: needs root, and what `.ci/release-check containers` installs")
    folder = tmp_path_factory.mktemp("clone")
    for name in ("workloads", "deploy/demo", "examples/word-count", "client-wasm/src"):
        shutil.copytree(compose.ROOT / name, folder / name)
    shutil.copy(compose.COMPOSE, folder)
    archive = folder / "images.tar"
    docker_engine.build_images(archive)
    with docker_engine.running_engine(archive, folder) as host:
        archive.unlink()
        yield host


@pytest.fixture(scope="class")
def demo(engine: DockerHost) -> Iterator[DockerHost]:
    """The demonstration after the README's commands, with its other ports open to the network."""
    host = replace(engine, environment={**engine.environment, "ROOST_ADDRESS": "0.0.0.0"})
    in_demo = replace(host, folder=host.folder / "deploy/demo")
    try:
        host.run(printed_block("README.md", "Start a round over MQTT").replace("logs -f", "logs"))
        yield in_demo
    finally:
        print(logs(in_demo))
        in_demo.run("docker compose down")  # The deployment must not see the volumes that remain.


@pytest.fixture(scope="class")
def site(engine: DockerHost) -> Iterator[DockerHost]:
    """A deployment that accepts other machines."""
    variables = {"ROOST_ADDRESS": "0.0.0.0", "ROOST_HOST": ADDRESS}
    host = replace(engine, environment={**engine.environment, **variables})
    try:
        host.run(UP)
        yield host
    finally:
        print(logs(host))


class TestDemonstration:
    def test_mosquitto_pub_starts_a_round_that_the_coordinator_logs(self, demo: DockerHost) -> None:
        watch = "mosquitto_sub -h localhost -t fl/rounds/r-0001/complete -C 1 -W 120"
        outcome = json.loads(demo.run(watch))
        assert outcome["outcome"] == "completed", f"{outcome}\n{logs(demo)}"
        assert outcome["verdicts"] == dict.fromkeys(PROPLETS, "accepted")
        story = r"round\.started.*r-0001(.*update\.accepted){3}.*round\.completed.*global_model_v1"
        wait_until(
            lambda: re.search(story, logs(demo, "coordinator"), re.DOTALL),
            details=lambda: logs(demo, "coordinator"),
            deadline_s=3 * DEADLINE_S,
            max_pause_s=0.5,
        )

    def test_only_the_anonymous_port_ignores_the_address(self, demo: DockerHost) -> None:
        others = {f"0.0.0.0:{port}" for port in (8080, "8470-8471", "8883-8884", 8885)}
        assert published_ports(demo) == {"127.0.0.1:1883", *others}
        assert "Connection refused" in demo.attempt(f"mosquitto_pub -h {ADDRESS} -t a -n").stderr

    def test_bridge_is_running(self, demo: DockerHost) -> None:
        assert "https://localhost:8470/#t=" in demo.run(f"{SERVER} phone invite anna")


class TestDeployment:
    def test_no_port_is_anonymous_or_for_phones_by_default(self, site: DockerHost) -> None:
        assert published_ports(site) == {"0.0.0.0:8080", "0.0.0.0:8883-8884", "0.0.0.0:8885"}

    def test_first_round_runs_over_tls_without_the_demos_state(self, site: DockerHost) -> None:
        assert "BROKER=mqtts://" in site.run("docker compose run --rm operator env")
        assert run_round(site, *PROPLETS)["model_topic"] == "fl/models/global_model_v1"

    def test_containers_are_unprivileged_with_a_read_only_root(self, site: DockerHost) -> None:
        status = site.run("docker compose exec -T proplet-1 cat /proc/self/status")
        fields = dict(line.split(":\t") for line in status.splitlines() if ":\t" in line)
        assert fields["Uid"].split() == [str(CONTAINER_USER)] * 4
        assert (fields["CapBnd"], fields["NoNewPrivs"]) == ("0" * 16, "1")
        for service, file in (("manager", "/workloads/new"), ("manager", "/roost/new"),
                              ("broker", "/roost/broker/acl")):  # fmt: skip
            refused = site.attempt(f"docker compose exec -T {service} touch {file}")
            assert "Read-only file system" in refused.stderr, file

    def test_invited_device_enrolls_and_trains(self, site: DockerHost) -> None:
        """JOIN-001."""
        invite = "docker compose exec -T join-server roost device invite attic --json"
        url, folder = last_json(site.run(invite))["line"], device_folder(site, "attic")
        assert url.startswith(f"roost-join://{ADDRESS}:8885/")
        site.run(
            f"docker run --detach --name attic --network host --volume {folder}:/board "
            f"--env ROOST_MDNS=off roost-cli roost device join '{url}' --dir /board --run"
        )
        await_online(site, "attic", "attic")
        assert run_round(site, "attic")["verdicts"] == {"attic": "accepted"}

    def test_invited_phone_downloads_its_model_over_https(self, site: DockerHost) -> None:
        """The bridge reads the model index and the coordinator's state under the broker's ACL."""
        site.environment["COMPOSE_PROFILES"] = "phones"
        block = printed_block(GUIDE, "Phones under Compose").rstrip()
        output = site.run(f"{block} --model global_model --kind demo")
        (token,) = re.findall(rf"https://{ADDRESS}:8470/#t=(\S+)", output)
        site.run(f"curl --fail http://{ADDRESS}:8471/trust")
        site.run("docker compose cp operator:/roost/operator/ca.pem .")
        curl = f"curl --fail-with-body --silent --cacert ca.pem https://{ADDRESS}:8470"
        secret = json.loads(site.run(f"{curl}/pair --json '{json.dumps({'token': token})}'"))[
            "secret"
        ]
        login = f"--user 'anna:{secret}'"
        digest = json.loads(site.run(f"{curl}/feed -X POST {login}"))["sha256"]
        assert site.run(f"{curl}/models/{digest} {login} | sha256sum").startswith(digest)
        activity = json.loads(site.run(f"{curl}/activity/global_model -X POST {login}"))
        assert activity == {"active": False}

    def test_phones_update_is_part_of_a_model_version(self, site: DockerHost) -> None:
        device_folder(site, "phone-1")
        start_phone(site)
        outcome = run_round(site, "phone-1", "proplet-2")
        # This aggregates the stored updates again, and compares the result bit for bit.
        verified = last_json(site.run(f"{SERVER} round verify {outcome['round_id']} --json"))
        assert verified["model_digest"] == outcome["model_digest"]
        samples = {update["participant"]: update["samples"] for update in verified["updates"]}
        assert samples.keys() == {"phone-1", "proplet-2"}
        assert min(samples.values()) > 0

    def test_phone_takes_part_in_secure_aggregation(self, site: DockerHost) -> None:
        """BROKER-162."""
        run_round(site, "phone-1", "proplet-1", "proplet-2", options="--update-type sum")
        assert "card.refused" not in logs(site, "ios-bridge")

    def test_only_set_up_has_the_ca_key_or_others_passwords(self, site: DockerHost) -> None:
        """BROKER-043."""
        search = "find /roost -name '*.env' -o -name ca-key.pem"
        assert "ca-key.pem" in site.run(f"docker compose run --rm set-up {search}")
        for name, service in compose.read()["services"].items():
            if name != "set-up":
                own = service.get("environment", {}).get("ROOST_SETTINGS", "")
                assert site.run(f"docker compose exec -T {name} {search}").strip() == own, name

    def test_repeated_set_up_preserves_credentials_acl_and_data(self, site: DockerHost) -> None:
        patterns = ("*.env", "*.pem", "*.npy", "acl", "mosquitto.conf", "*.passwd")
        names = " -o ".join(f"-name '{pattern}'" for pattern in patterns)
        search = rf"find /roost \( {names} \) ! -name phones.pem ! -name phones-key.pem"
        digests = f"docker compose run --rm set-up {search} -exec sha256sum {{}} + | sort"
        before = site.run(digests)
        site.run("docker compose up set-up")
        assert site.run(digests) == before

    def test_new_workload_runs_without_a_restart(self, site: DockerHost) -> None:
        binding = printed_block("docs/guides/tasks/workloads.md", "Create a workload", "toml")
        (site.folder / "workloads/shelf.toml").write_text(binding)
        site.run(f"docker compose up set-up && {OPERATOR} workload reload")
        guest = "-v ./examples/word-count/word-count.wasm:/guest.wasm:ro"
        image = site.run(f"docker compose run --rm {guest} operator roost image push /guest.wasm")
        request = {"text_id": "t1", "proplet": "attic", "image": image.strip(), "timeout_s": 120,
                   "shelf": "fiction", "text": "to be or not to be"}  # fmt: skip
        exchange = "mosquitto_rr -t texts/fiction -e dashboard/counts -W 120"
        counts = site.run(f"docker compose exec -T broker {exchange} -m '{json.dumps(request)}'")
        assert json.loads(counts)["distinct"] == 4

    def test_killed_container_restarts(self, site: DockerHost) -> None:
        inspect = "docker inspect --format '{{.State.Pid}}' $(docker compose ps -aq coordinator)"
        pid = int(site.run(inspect))
        site.run(f"kill -KILL {pid}")
        wait_until(
            lambda: int(site.run(inspect)) not in (0, pid),
            details=lambda: logs(site),
            deadline_s=3 * DEADLINE_S,
            max_pause_s=0.5,
        )
        run_round(site, *PROPLETS)

    def test_doctor_gives_compose_commands(self, site: DockerHost) -> None:
        site.run(f"{OPERATOR} doctor")
        on_server = site.run(f"{SERVER} doctor")
        assert "phone certificate" in on_server
        # The phone anna is offline, and attic is an enrolled device without a sandbox.
        warnings = re.findall(r"^warning +(.+?): +(.*)", on_server, re.MULTILINE)
        assert [name for name, _ in warnings] == ["proplets", "devices"], on_server
        assert warnings[1][1].startswith("attic: programs and projects run without")
        site.run("docker compose stop coordinator")
        report = site.attempt(f"{OPERATOR} doctor")
        site.run(UP)
        assert report.returncode == 1
        assert "docker compose logs coordinator" in report.stdout
        assert not re.search("^(problem|warning).*roost up", report.stdout, re.MULTILINE)

    def test_down_and_up_lose_nothing(self, site: DockerHost) -> None:
        """The device and the phone reconnect with their credentials."""
        lists = f"{OPERATOR} model list --json; {OPERATOR} round list --json"
        newest = run_round(site, *PROPLETS)["model_topic"]
        before = site.run(lists)
        site.run("docker rm --force phone && docker compose stop")
        codes = site.run("docker compose ps --all --format '{{.ExitCode}}'").split()
        assert set(codes) <= {"0", "143"}  # No container needed SIGKILL.
        site.run("docker compose down")
        assert site.run("docker compose ps --all --quiet").strip() == ""
        site.run(UP)
        assert site.run(lists) == before
        start_phone(site)
        await_online(site, "attic", "attic")
        assert run_round(site, *PROPLETS, "attic", "phone-1")["base_model"] == newest
        restarts = site.run("docker inspect --format '{{.RestartCount}}' $(docker compose ps -q)")
        assert set(restarts.split()) == {"0"}
        assert "Traceback" not in logs(site)

    def test_revoked_device_is_disconnected(self, site: DockerHost) -> None:
        """JOIN-006."""
        site.run("docker compose exec -T join-server roost device remove --kind proplet attic")
        assert site.run("docker wait attic").strip() == "1"
        assert "Not authorized" in site.run("docker logs attic 2>&1")
