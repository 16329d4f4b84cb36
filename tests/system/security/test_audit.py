"""Personal credentials, roles and the audit trail, with mosquitto, its ACL and real services."""

import json
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import numpy as np
import pytest
from roost.client_wasm import guest_path
from roost.protocol.round.formats.model import Model, ModelFormat, digest, encode_model
from roost.site.accounts.users import Role
from roost.site.login_check import log_in
from roost.site.state_dir import StateDir
from roost.site.tls.key_certificate_issuer import certify_local_proplets

from tests.support.cli import CommandResult, roost
from tests.support.environment import minimal_environment
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.secured_broker import (
    NOT_AUTHORIZED,
    NOW,
    WORKLOADS,
    Client,
    SecuredBroker,
    await_connected,
)
from tests.support.waiting import DEADLINE_S

__all__ = ["roost"]

pytestmark = pytest.mark.system

Connect = Callable[..., Client]
Roost = Callable[..., CommandResult]
REQUESTS = (
    "tasks/launch", "tasks/t/cancel", "tasks/schedules/s/set", "fl/rounds/start", "words/count",
    "fl/experiments/start", "fl/experiments/e/stop", "fl/models/publish", "fl/models/rollback",
)  # fmt: skip
ADMINISTRATION = ("proplets/p1/drain", "phones/invite", "services/manager/log-level")
SENDERS = ("analyst/ada", "administrator/ada", "administrator/cleo", "operator/operator")


def test_acl_allows_requests_only_under_the_senders_name(
    secured_broker: SecuredBroker, connect: Connect
) -> None:
    """Revoking a user closes their open connection (AUDIT-003, AUDIT-010, AUDIT-014)."""
    for name, role in (("ada", Role.ANALYST), ("cleo", Role.ADMINISTRATOR), ("vera", Role.VIEWER)):
        secured_broker.add(name, role)
    secured_broker.add("p1")
    attributed = {who: {f"tasks/by/{who}/{topic}" for topic in REQUESTS} for who in SENDERS}
    forged = ("tasks/t/state", "tasks/by/analyst/ada/proplets/p1/presence", "fml/updates")
    probes = {*REQUESTS, *ADMINISTRATION, *forged}.union(*attributed.values())
    expected = {
        "ada": attributed["analyst/ada"],
        "cleo": {*attributed["administrator/cleo"], *ADMINISTRATION},
        "operator": {*ADMINISTRATION, *REQUESTS},
        "vera": set(),
        "p1": set(),
    }
    clients = {}
    for name, topics in expected.items():
        clients[name] = connect(
            secured_broker, name, port=secured_broker.site.people_port if topics else None
        )
        allowed = {topic for topic in probes if clients[name].publish(topic) != NOT_AUTHORIZED}
        assert allowed == topics, name
    secured_broker.folder.remove_user("ada")
    clients["ada"].ended.get(timeout=DEADLINE_S)
    assert not connect(secured_broker, "ada", port=secured_broker.site.people_port).accepted


@contextmanager
def run_services(
    state: StateDir,
    broker: SecuredBroker,
    services: Sequence[str],
    proplets: Sequence[str],
    dashboard_port: int = 0,
) -> Iterator[None]:
    """Run services and devices with their own credentials, and end them with SIGKILL."""
    folder = broker.folder
    settings = folder.service_environments(services) | folder.register_local_devices(proplets)
    homes = {name: state.proplet(name) / "state" for name in proplets}
    certify_local_proplets(folder.paths, homes, NOW)
    for name in proplets:
        log_in(settings[name])
    common = {
        **minimal_environment(),
        "ROOST_WORKLOADS": str(WORKLOADS),
        "ROOST_FILE_IMAGES": str(guest_path().parent),
        "ROOST_DASHBOARD_PORT": str(dashboard_port),
        "ROOST_DASHBOARD_SITE": str(folder.paths.root),
    }
    with ExitStack() as stack:
        processes = {}
        for name, own in settings.items():
            env = {**common, **own, "ROOST_STATE_DIR": str(homes.get(name, state.service(name)))}
            env |= {"ROOST_PROPLET_ID": name, "ROOST_DATA_DIR": str(state.proplet(name) / "data")}
            log = stack.enter_context((state.root / f"{name}.log").open("wb"))
            module = "proplet" if name in proplets else name.replace("-", "_")
            argv = [sys.executable, "-m", f"roost.{module}"]
            processes[name] = stack.enter_context(Process(argv, stderr=log, env=env))
            stack.callback(processes[name].kill)
        for name, process in processes.items():
            await_connected(state.root / f"{name}.log", process)
        port = broker.site.loopback_port
        with closing(Client(broker, None, port=port, client_id="startup")) as observer:
            for name in proplets:
                observer.subscribe(topic := f"proplets/{name}/state")
                observer.until(topic)
        yield


def run_as(
    roost: Roost, broker: SecuredBroker, user: str | None, *args: object, code: int = 0
) -> list[dict[str, Any]]:
    """Run a command with a user's settings, and return its JSON results."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in (broker.settings_of("people", user) if user else {}).items():
            patch.setenv(name, value)
        result = roost(*args, "--json", "--state", broker.folder.paths.root.parent)
    assert result.code == code, result
    return result.json


def api_as(broker: SecuredBroker, user: str, port: int) -> httpx.Client:
    """Return a client of the REST API that uses a person's password as its token."""
    token = broker.settings_of("people", user)["ROOST_PASSWORD"]
    url, headers = f"http://127.0.0.1:{port}/api/v1", {"Authorization": f"Bearer {token}"}
    return httpx.Client(base_url=url, headers=headers, timeout=DEADLINE_S, trust_env=False)


@pytest.mark.slow
def test_audit_trail_attributes_requests_and_survives_a_restore(
    tmp_path: Path, secured_broker: SecuredBroker, connect: Connect, roost: Roost
) -> None:
    """AUDIT-001, AUDIT-005, AUDIT-020, AUDIT-022."""
    run, state, dashboard_port = (
        partial(run_as, roost, secured_broker),
        StateDir.at(tmp_path),
        free_port(),
    )
    (data := state.proplet("p1") / "data" / "train").mkdir(parents=True)
    np.save(data / "x.npy", np.array([[0.0, 1.0], [1.0, 0.0]], np.float32))
    np.save(data / "y.npy", np.array([0, 1], np.int64))
    for name in ("ada", "bob"):
        run(None, "user", "add", name, "--role", "analyst")
        log_in(secured_broker.settings_of("people", name))
    assert [row["user"] for row in run(None, "user", "list")] == ["ada", "bob", "operator"]
    observer = connect(secured_broker, None, port=secured_broker.site.loopback_port)
    observer.subscribe("fl/rounds/start", "proplets/p1/tasks/+/start")
    script = connect(
        secured_broker, None, port=secured_broker.site.loopback_port, client_id="script"
    )
    script.subscribe("tasks/t/cancel")
    services = ("manager", "coordinator", "model-server", "dashboard")
    with run_services(state, secured_broker, services, ["p1"], dashboard_port):
        run("ada", "model", "init", "--arch", "mlp", "--layers", "2,2")
        run("ada", "model", "init", "--model", "large", "--arch", "mlp", "--layers", "64,3600,10")
        image = f"file:{guest_path()}"
        experiment = ("--id", "e", "--rounds", 2, "--on", "p1", "--image", image)
        run("ada", "experiment", "start", *experiment)
        seen: dict[str, Any] = {}
        while len(seen.keys() & {"fl/rounds/start", "proplets/p1/tasks/e:0002:p1/start"}) < 2:
            message = observer.inbox.get(timeout=DEADLINE_S)
            seen[message.topic] = json.loads(message.payload)
        assert seen["proplets/p1/tasks/e:0002:p1/start"]["task"]["requested_by"] == "ada"

        assert wait_open("127.0.0.1", dashboard_port, DEADLINE_S)
        task = {"task_id": "t", "image": image, "proplet": "offline"}
        with api_as(secured_broker, "bob", dashboard_port) as api:
            binary = {"Content-Type": "application/octet-stream"}
            upload = api.post("/programs", content=guest_path().read_bytes(), headers=binary)
            assert (upload.status_code, api.post("/tasks", json=task).status_code) == (201, 201)
        assert "analyst ada may not" in run("ada", "task", "stop", "t", code=1)[0]["error"]
        observer.publish("tasks/launch", b"{}")
        run("operator", "task", "stop", "t")
        script.until("tasks/t/cancel")  # Shared credentials keep the ordinary topic (AUDIT-007).
        assert "forbidden" in run("bob", "model", "remove", "large", "--yes", code=1)[0]["error"]

    rows = run(None, "audit")
    table = roost("audit", "--state", tmp_path).out.splitlines()[1:]
    assert [line.split()[2:6] for line in table[:3]] == [
        ["server", "add", "user", "ada"],
        ["server", "add", "user", "bob"],
        ["server", "enroll", "device", "p1"],
    ]
    assert {row["user"] for row in rows if row["subject"] == "global_model_v1"} == {"coordinator"}
    assert len(table) == 11, table
    assert re.search(r" ada +start experiment \S+ +e +train +p1 +completed ", table[5])
    summary = [(row["user"], row["action"], row["subject"], row["outcome"]) for row in rows]
    assert summary[3:7] == [
        ("ada", "publish model", "global_model_v0", "succeeded"),
        ("ada", "publish model", "large_v0", "succeeded"),
        ("ada", "start experiment", "e", "completed"),
        ("ada", "start round", "e:0001", "completed"),
    ]
    assert summary[-5:] == [
        ("bob", "run task", "t", "cancelled"),
        ("ada", "cancel task", "t", "rejected"),
        ("anonymous", "run task", "", "rejected"),
        ("operator", "cancel task", "t", "accepted"),
        ("bob", "delete model", "large", "rejected"),
    ]
    run(None, "backup", backup := tmp_path.with_name(f"{tmp_path.name}.tar"))
    restored = tmp_path.with_name(f"{tmp_path.name}-restored")
    assert roost("restore", backup, "--state", restored).code == 0
    lines = roost("audit", "--json", "--state", restored).out.splitlines()
    assert [json.loads(line) for line in lines] == rows


@pytest.mark.slow
def test_analysis_is_audited_as_one_entry_with_its_queries(
    tmp_path: Path, secured_broker: SecuredBroker, roost: Roost
) -> None:
    """The device's egress log also names the analyst (AUDIT-010, AUDIT-025)."""
    run, state, proplets = (
        partial(run_as, roost, secured_broker),
        StateDir.at(tmp_path),
        ("a", "b", "c"),
    )
    (tmp_path / "t.csv").write_text("age\n" + "".join(f"{20 + n}\n" for n in range(30)))
    for name in proplets:
        folder = state.proplet(name) / "data"
        run(None, "data", "import", "t.csv", "--data-dir", folder, "--dataset", "heart")
    run(None, "user", "add", "ada", "--role", "analyst")
    with run_services(state, secured_broker, ("manager", "sum-server"), proplets):
        run("ada", "stats", "describe", "--dataset", "heart")
    _, line = roost("audit", "--user", "ada", "--state", tmp_path).out.splitlines()
    expected = ("ada", "stats/start (+", "heart", "a, b, c", "describe")
    assert all(text in line for text in expected), line
    assert 'query={"v":1' in roost("audit", "--all", "--state", tmp_path).out
    assert "requested by ada" in roost("data", "sent", "--state", tmp_path).out


def test_model_uploaded_by_rest_is_audited_under_the_callers_name(
    tmp_path: Path, secured_broker: SecuredBroker, roost: Roost
) -> None:
    """The model is too large for one message, so the dashboard serves it from its disk."""
    run_as(roost, secured_broker, None, "user", "add", "ada", "--role", "analyst")
    tensors, port = {"w": np.ones(1_000_000, np.float32)}, free_port()
    with run_services(
        StateDir.at(tmp_path), secured_broker, ("manager", "model-server", "dashboard"), (), port
    ):
        assert wait_open("127.0.0.1", port, DEADLINE_S)
        with api_as(secured_broker, "ada", port) as api:
            content = encode_model(Model(ModelFormat.SAFETENSORS, tensors))
            response = api.put("/models/own", content=content)
    assert (response.status_code, response.json().get("digest")) == (201, digest(tensors)), (
        response.text
    )
    lines = roost("audit", "--state", tmp_path).out.splitlines()
    assert any("ada" in line and "publish model" in line for line in lines), "\n".join(lines)
