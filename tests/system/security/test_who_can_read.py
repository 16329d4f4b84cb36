"""The threat model's table "Who can read what", checked with marked data (BROKER-160)."""

import getpass
import json
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import pytest
from roost.client import connect
from roost.client.mqtt.connection import BrokerConnection, broker_settings, get_retained
from roost.client.state.queries import fetch_model_catalog, load_snapshot
from roost.client.state.read_model import EntityKind
from roost.doctor.device_permissions import probe_device_permissions
from roost.hierarchy.update_acceptance import encode_login_file, was_update_aggregated
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE
from roost.site.accounts.users import Role
from roost.site.device.allowed_programs import allow_program, build_program_entry
from roost.site.login_check import log_in
from roost.site.state_dir import StateDir
from roost.site.tls.key_certificate_issuer import certify_local_proplets

from tests.support.enrolled_devices import proplet
from tests.support.releases import LAST_RELEASE, export_release
from tests.support.secured_broker import NOW, Client, SecuredBroker, make_site, running_broker
from tests.support.uv import ROOT
from tests.support.waiting import DEADLINE_S

from .test_audit import run_services
from .test_printed_text import read_messages

pytestmark = [pytest.mark.system, pytest.mark.slow]

RELEASED_DEVICES = ("old1", "old2")
ROLES = {
    "Another device": Role.DEVICE, "Sensor": Role.SENSOR, "Viewer": Role.VIEWER,
    "Analyst": Role.ANALYST, "Administrator": Role.ADMINISTRATOR, "Operator": Role.OPERATOR,
}  # fmt: skip
PRINTED, FILE, METRIC, UPDATE, MODEL = (f"m{secrets.token_hex(8)}" for _ in range(5))
SAMPLES, HELD_OUT, TEST_SCORE = 73_429_117, 58_210_493, 0.918273
BLOB = "blobs/{}/" + "a" * 64 + "/0"
PRODUCED = {
    "A task's printed output and errors": [PRINTED],
    "A task's output files": [FILE],
    "A device's metrics and sample counts": [SAMPLES],
    "A version's mean metrics, and a test device's scores": [METRIC, HELD_OUT, TEST_SCORE],
    "A device's model update, up to 1 MB": [UPDATE],
    "Whose updates a round accepted": ['"p1":"accepted"'],
    "Models": [MODEL],
}
"""The markers that p1's program and the services put into each row's data."""
PUBLISHED = {
    "A task's output files": [BLOB.format("p1")],
    "A larger model update": [f"{BLOB.format('p1')}123456789abcdef-coordinator"],
    "The total of a task's secure sum": ["outputs/sum-server/t", BLOB.format("sum-server")],
    "A device's telemetry": ["proplets/p2/telemetry"],
    "A device's presence": ["proplets/p2/presence"],
    "A secure sum's devices and their public keys": ["tasks/sums/t/plan"],
    "Uploaded programs, projects and input files": [BLOB.format("operator")],
    "The inputs that services follow": [BLOB.format("manager")],
}
"""The topics on which the test publishes a marker for each row."""
PROGRAM = f"""
import json, os, pathlib, struct, sys
env = json.loads(pathlib.Path(os.environ["ROOST_TASK"]).read_text())["env"]
out, round_id = pathlib.Path(os.environ["ROOST_OUT"]), env.get("ROUND_ID")
print("{PRINTED}"); print("{PRINTED}", file=sys.stderr)
if round_id == "fails":
    sys.exit(1)
(out / "file").write_text("{FILE}")
(out / "numbers").write_bytes(struct.pack("<f", 1))
common = {{"round_id": round_id, "base_model_uri": env.get("MODEL_URI")}}
(out / "metrics.json").write_text(json.dumps({{"num_samples": 9, "loss": {TEST_SCORE}}}))
(out / "update").write_text(json.dumps(common | {{
    "num_samples": {SAMPLES}, "update": {{"w": [1.0], "b": 1.0}}, "note": "{UPDATE}",
    "metrics": {{"{METRIC}": 1, "base": {{"num_samples": {HELD_OUT}, "loss": 0.5}}}},
}}))
"""


@dataclass
class Site:
    """A site that has processed marked data, and the payloads that each role received."""

    broker: SecuredBroker
    root: Path
    released_path: str
    received: dict[str, bytes]
    sum_state: dict[str, object]


def read_table() -> dict[str, dict[str, bool]]:
    """Return whether each role may read each row's data, according to the threat model."""
    page = (ROOT / "docs/concepts/threat-model.md").read_text("utf-8")
    section = page.split("## Who can read what\n")[1].split("\n## ")[0]
    lines = (line for line in section.splitlines() if line.startswith("|"))
    (_, *roles), _, *rows = ([cell.strip() for cell in x.strip("|").split("|")] for x in lines)
    answers = {"yes": True, "no": False}
    return {
        data: dict(zip(roles, map(answers.__getitem__, cells), strict=True))
        for data, *cells in rows
    }


def allow_marked_program(state: StateDir, device: str) -> None:
    (data := state.proplet(device) / "data").mkdir(parents=True)
    command = (sys.executable, "-c", PROGRAM)
    entry = build_program_entry(command, Path(sys.prefix), user=getpass.getuser())
    allow_program(data / "programs.toml", "marked", entry)


def write_released_settings(state: StateDir, broker: SecuredBroker, name: str, path: str) -> Path:
    """Enroll a device that runs the released proplet, and return its settings file."""
    home = state.proplet(name)
    settings = broker.folder.register_local_devices([name])[name]
    certify_local_proplets(broker.folder.paths, {name: home / "state"}, NOW)
    log_in(settings)
    settings |= {"ROOST_PROPLET_ID": name, "PYTHONPATH": path}
    settings |= {"ROOST_STATE_DIR": str(home / "state"), "ROOST_DATA_DIR": str(home / "data")}
    (file := home / "proplet.env").write_text("".join(f"{k}={v}\n" for k, v in settings.items()))
    return file


def run(driver: Client, topic: str, result: str, **request: object) -> dict[str, object]:
    """Send a request, and return the first final message on the topic `result`."""
    driver.subscribe(result)
    driver.publish(topic, json.dumps(request).encode())
    while True:
        message = driver.inbox.get(timeout=DEADLINE_S)
        fields = json.loads(message.payload) if message.topic == result else {}
        if fields.get("state", fields.get("outcome")) in (
            "succeeded",
            "completed",
            "added",
            "failed",
        ):
            return dict(fields)


def run_marked_work(driver: Client) -> None:
    outputs = [{"file": "file", "topic": "outputs/p1/file"}]
    task = {"task_id": "t", "proplet": "p1", "image": "program:marked", "outputs": outputs}
    assert run(driver, "tasks/launch", "tasks/t/state", **task)["state"] == "succeeded"
    policy = {
        "participants": ["p1"], "k_of_n": 1, "task_wasm_image": "program:marked",
        "model_uri": "fl/models/global_model_v0",
    }  # fmt: skip
    experiment = {"experiment_id": "e", "rounds": 1, **policy}
    state = run(driver, "fl/experiments/start", "fl/experiments/e/state", **experiment)
    assert state["state"] == "completed", state
    for topic, name, outcome, fields in (
        ("fl/rounds/evaluate", "scores", "completed", {"measure_on": "all"}),
        ("fl/rounds/start", "fails", "failed", {}),
    ):
        result = run(driver, topic, f"fl/rounds/{name}/complete", round_id=name, **policy, **fields)
        assert result["outcome"] == outcome, result


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    root = tmp_path_factory.mktemp("readers")
    state, released_path = StateDir.at(root), export_release(root, release=LAST_RELEASE)
    with ExitStack() as stack:
        broker = stack.enter_context(running_broker(root, make_site(root)))
        users = {title: broker.add(f"a-{role}", role) for title, role in ROLES.items()}
        broker.add("p2")
        users["Phone bridge"] = bridge = "ios-bridge"
        broker.passwords[bridge] = broker.settings_of("services", bridge)["ROOST_PASSWORD"]
        clients, port = {}, broker.site.loopback_port
        for title, name in users.items():
            clients[title] = stack.enter_context(closing(Client(broker, name, port=port)))
            clients[title].subscribe("#")
        for name in ("p1", *RELEASED_DEVICES):
            allow_marked_program(state, name)
        for name in RELEASED_DEVICES:
            stack.enter_context(
                proplet(write_released_settings(state, broker, name, released_path))
            )
        services = ("manager", "coordinator", "model-server", "sum-server")
        stack.enter_context(run_services(state, broker, services, ["p1"]))
        (model := root / "model.json").write_text(json.dumps({"w": [0], "b": 0, "note": MODEL}))
        connect(broker.site.service_url).models.push(model)
        driver = stack.enter_context(closing(Client(broker, None, port=port)))
        run_marked_work(driver)
        total = {
            "file": "numbers",
            "topic": "outputs/sum-server/s",
            "sum": {"at_least": 3, "limit": 1},
        }
        devices = ["p1", *RELEASED_DEVICES]
        task = {"task_id": "s", "proplets": devices, "image": "program:marked", "outputs": [total]}
        sum_state = run(driver, "tasks/launch", "tasks/sums/s/state", **task)
        for topic in (topic for topics in PUBLISHED.values() for topic in topics):
            driver.publish(topic, f"<{topic}>".encode())
        received = {
            title: b"\n".join(payload for _, payload in read_messages(client))
            for title, client in clients.items()
        }
        yield Site(broker, root, released_path, received, sum_state)


def test_each_role_reads_exactly_what_the_threat_model_says(site: Site) -> None:
    """MODEL-110."""
    table = read_table()
    assert table.keys() == PRODUCED.keys() | PUBLISHED.keys()
    wrong = []
    for data, cells in table.items():
        assert cells.keys() == site.received.keys()
        markers = [*PRODUCED.get(data, ()), *(f"<{topic}>" for topic in PUBLISHED.get(data, ()))]
        wrong += [
            (data, role, marker)
            for role, may_read in cells.items()
            for marker in markers
            if (str(marker).encode() in site.received[role]) != may_read
        ]
    assert wrong == []


def test_doctors_probe_finds_no_device_that_reads_states(site: Site) -> None:
    """WIRE-075."""
    with BrokerConnection.connect(site.broker.site.service_url) as connection:
        assert (
            probe_device_permissions(connection, load_snapshot(connection, EntityKind.PROPLET))
            == []
        )


def test_a_device_finds_the_versions_of_a_model(site: Site) -> None:
    """MODEL-111."""
    broker = site.broker
    login = broker.folder.environment(
        "south", broker.passwords[broker.add("south")], broker.site.url
    )
    settings = {name.removeprefix("ROOST_").lower(): value for name, value in login.items()}
    with BrokerConnection.connect_as(broker_settings(**settings)) as connection:
        versions = fetch_model_catalog(connection, DEADLINE_S).models["global_model"].versions
    assert [(version.version, version.metrics) for version in versions] == [(0, {}), (1, {})]


def test_the_bridge_reads_the_topics_that_invitations_name(site: Site) -> None:
    assert b'"publish_id"' in site.received["Phone bridge"]
    assert b'"active_models"' in site.received["Phone bridge"]


def test_released_devices_take_part_in_a_secure_sum(site: Site) -> None:
    assert (site.sum_state["state"], site.sum_state["parts"]) == ("added", 3)


def test_current_and_released_child_sites_read_their_verdicts(site: Site) -> None:
    """BROKER-161."""
    broker, login = site.broker, site.root / "login.json"
    settings = broker.folder.environment(
        "north", broker.passwords[broker.add("north")], broker.site.url
    )
    login.write_bytes(encode_login_file(settings))
    rounds = {"e:0001": True, "fails": False}
    assert {name: was_update_aggregated(login, name, "p1") for name in rounds} == rounds
    script = (
        "import pathlib, roost.hierarchy.update_acceptance as released\n"
        f"assert released.__file__.startswith({str(site.root)!r})\n"
        f"for name, expected in {rounds}.items():\n"
        f"    login = pathlib.Path({str(login)!r})\n"
        "    assert released.was_update_aggregated(login, name, 'p1') is expected"
    )
    env = os.environ | {"PYTHONPATH": site.released_path}
    subprocess.run([sys.executable, "-c", script], env=env, check=True)


def test_viewers_sdk_reads_the_metrics_of_a_round(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-161."""
    broker = site.broker
    settings = broker.folder.environment("a-viewer", broker.passwords["a-viewer"], broker.site.url)
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    with BrokerConnection.connect(broker.site.url) as connection:
        outcome = get_retained(connection, ROUND_COMPLETE, RoundComplete, round_id="e:0001")
    assert outcome is not None
    assert (outcome.samples, METRIC in outcome.metrics) == (SAMPLES, True)
