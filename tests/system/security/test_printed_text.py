"""Access to a marker that tasks print, on any topic or route (BROKER-095, BROKER-096)."""

import asyncio
import json
import re
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass

import httpx
import pytest
from roost.client import aio, connect
from roost.site.accounts.users import REQUESTERS, Role
from roost.site.state_dir import StateDir
from roost.wire.redaction import HIDDEN
from wasmtime import wat2wasm

from tests.support.ports import free_port, wait_open
from tests.support.secured_broker import Client, SecuredBroker, make_site, running_broker
from tests.support.waiting import DEADLINE_S

from .test_audit import api_as, run_services

pytestmark = [pytest.mark.system, pytest.mark.slow]

MARKER = f"marker{secrets.token_hex(4)}"
ROLES = {f"a-{role}": role for role in (Role.VIEWER, Role.SENSOR, *REQUESTERS)}
READERS = [name for name, role in ROLES.items() if role in REQUESTERS]
DEVICES = ["p1"]
ID_FIELDS = {
    "proplets": "proplet", "tasks": "task_id", "schedules": "schedule_id", "rounds": "round_id",
    "experiments": "experiment_id", "models": "name",
}  # fmt: skip
LAST_TOPIC = "phones/bridge"


@dataclass
class Site:
    """A site whose tasks have printed the marker, and what each user received meanwhile."""

    broker: SecuredBroker
    apis: dict[str, httpx.Client]
    messages: dict[str, list[tuple[str, bytes]]]
    events: dict[str, str]


def printing_guest(exit_code: int) -> bytes:
    """Build a guest that prints the marker to both streams, as a line of progress."""
    masked = f"?{MARKER[1:]}"  # Images are public: no marker here.
    line = json.dumps({masked: 1, "warnings": [masked]}).encode() + b"\n"
    data = "".join(f"\\{byte:02x}" for byte in bytes([8, 0, 0, 0, len(line), 0, 0, 0]) + line)
    wasi = '"wasi_snapshot_preview1"'
    text = f"""(module
        (import {wasi} "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (import {wasi} "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1) (data (i32.const 0) "{data}")
        (func (export "_start")
            (i32.store8 (i32.const 10) (i32.const {ord(MARKER[0])}))
            (i32.store8 (i32.const {8 + line.rindex(b"?")}) (i32.const {ord(MARKER[0])}))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 512)))
            (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 512)))
            (call $exit (i32.const {exit_code}))))"""
    return bytes(wat2wasm(text))


def await_final_states(driver: Client, *topics: str) -> None:
    pending = set(topics)
    driver.subscribe(*topics)
    while pending:
        message = driver.inbox.get(timeout=DEADLINE_S)
        if json.loads(message.payload)["state"] in ("succeeded", "failed"):
            pending.discard(message.topic)


def post(api: httpx.Client, path: str, **fields: object) -> None:
    response = api.post(path, json=fields)
    assert response.is_success, response.text


def run_workloads(api: httpx.Client, driver: Client, name: str, good: str, bad: str) -> None:
    """Run a task, a group, an experiment and a round that all print the marker."""
    post(api, "/tasks", task_id=name, image=good)
    post(api, "/tasks", task_id=f"{name}-group", image=bad, proplets=DEVICES)
    policy = {"model_uri": "fl/models/global_model_v0", "participants": DEVICES, "k_of_n": 1}
    for kind, id_, fields in (
        ("round", name, {"task_wasm_image": good}),
        ("experiment", f"{name}-e", {"task_wasm_image": bad, "rounds": 1}),
    ):
        request = {f"{kind}_id": id_, **policy, **fields}
        driver.publish(f"fl/{kind}s/start", json.dumps(request).encode())
        await_final_states(driver, f"fl/{kind}s/{id_}/state")
    await_final_states(driver, f"tasks/{name}/state", f"tasks/{name}-group/state")


def read_events(stream: httpx.Response) -> str:
    lines = []
    for line in stream.iter_lines():
        if '"id":"last"' in line:
            break
        lines.append(line)
    return "\n".join(lines)


def read_messages(client: Client) -> list[tuple[str, bytes]]:
    client.subscribe(LAST_TOPIC)  # The SUBACK follows all earlier messages.
    messages = [client.inbox.get() for _ in range(client.inbox.qsize())]
    return [(message.topic, message.payload) for message in messages]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    root, port = tmp_path_factory.mktemp("printed"), free_port()
    with ExitStack() as stack:
        broker = stack.enter_context(running_broker(root, make_site(root)))
        clients = {}
        for name, role in ROLES.items():
            broker.add(name, role)
            broker.folder.write_user_environment(name, role, broker.passwords[name])
            listener = broker.site.people_port if name in READERS else None
            clients[name] = stack.enter_context(closing(Client(broker, name, port=listener)))
            clients[name].subscribe("#")
        services = ("manager", "coordinator", "model-server", "dashboard")
        stack.enter_context(run_services(StateDir.at(root), broker, services, DEVICES, port))
        assert wait_open("127.0.0.1", port, DEADLINE_S)
        apis = {n: stack.enter_context(api_as(broker, n, port)) for n in (*READERS, "a-viewer")}
        driver = stack.enter_context(closing(Client(broker, None, port=broker.site.loopback_port)))
        api, binary = apis["a-operator"], {"Content-Type": "application/octet-stream"}
        good, bad = (
            api.post("/programs", content=printing_guest(code), headers=binary).json()["image"]
            for code in (0, 1)
        )
        (model := root / "model.json").write_text('{"w": [0.0], "b": 0.0}')
        connect(broker.site.service_url).models.push(model)
        # The dashboard redacts its states at a viewer's first request, and each change afterwards.
        run_workloads(api, driver, "early", good, bad)
        read_routes(api)  # This fills the caches.
        streams = {n: stack.enter_context(apis[n].stream("GET", "/events")) for n in apis}
        run_workloads(api, driver, "late", good, bad)
        post(api, "/tasks", task_id="last", image=good, proplet="absent")
        events = {name: read_events(stream) for name, stream in streams.items()}
        messages = {name: read_messages(client) for name, client in clients.items()}
        yield Site(broker, apis, messages, events)


def read_routes(api: httpx.Client) -> dict[str, httpx.Response]:
    """Request every GET route of the OpenAPI document, for every entity."""
    ids = {
        name: [item[field] for item in api.get(f"/{name}").json()["items"]]
        for name, field in ID_FIELDS.items()
    }
    paths = ["/search?q=early", "/search?q=marker"]
    for route, methods in api.get("/openapi.json").json()["paths"].items():
        path = route.removeprefix("/api/v1").replace("{version}", "0")
        if "get" in methods and path != "/events":
            entities = ids[path.split("/")[1]] if "{" in path else [""]
            paths += (re.sub(r"\{\w+\}", id_, path) for id_ in entities)
    # The output of a round's task is an update, for which the dashboard would wait in vain.
    return {path: api.get(path) for path in paths if not re.search(":.*/output", path)}


def marked_topics(site: Site, user: str) -> set[str]:
    return {topic for topic, payload in site.messages[user] if MARKER.encode() in payload}


def test_viewer_receives_every_state_but_no_printed_text(site: Site) -> None:
    assert marked_topics(site, "a-viewer") == marked_topics(site, "a-sensor") == set()
    states = marked_topics(site, "a-analyst") - {"proplets/p1/logged"}  # Log pages have no copy.
    copies = {f"{topic}/redacted" for topic in states}
    copies |= {f"{topic}/viewer" for topic in states if topic.endswith("/complete")}
    assert copies <= dict(site.messages["a-viewer"]).keys()


@pytest.mark.parametrize("user", READERS)
def test_other_roles_keep_their_topics_and_fields(site: Site, user: str) -> None:
    assert marked_topics(site, user) >= {
        "tasks/late/state", "tasks/late-group:p1/state", "fl/rounds/late-e:0001/state",
        "fl/rounds/late-e:0001/complete", "fl/experiments/late-e/state",
    }  # fmt: skip
    messages = dict(site.messages[user])
    assert not [topic for topic in messages if topic.endswith(("/redacted", "/viewer"))]
    for state in (
        json.loads(messages["tasks/late/state"]),
        site.apis[user].get("/tasks/late").json(),
    ):
        assert MARKER in state["stdout_tail"]
        assert MARKER in state["stderr_tail"]
    assert MARKER in site.events[user]


def test_no_route_shows_printed_text_to_a_viewer(site: Site) -> None:
    full, redacted = read_routes(site.apis["a-analyst"]), read_routes(site.apis["a-viewer"])
    assert MARKER in full["/rounds/early-e:0001"].text
    assert [path for path, response in redacted.items() if MARKER in response.text] == []
    for path, response in full.items():
        expected = 403 if path.endswith(("/output", "/logs")) else response.status_code
        assert redacted[path].status_code == expected, path
    assert '"id":"late-e"' in site.events["a-viewer"]
    assert MARKER not in site.events["a-viewer"]


def test_sdk_reads_the_copies_with_a_viewers_existing_settings(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in site.broker.settings_of("people", "a-viewer").items():
        monkeypatch.setenv(name, value)

    async def list_tasks() -> list:
        return await (await aio.connect()).tasks()

    for tasks in connect().tasks(), asyncio.run(list_tasks()):
        states = {task.task_id: task for task in tasks}
        assert (states["late"].state, states["late"].stdout_tail) == ("succeeded", HIDDEN)
        assert "absent" in states["last"].message
