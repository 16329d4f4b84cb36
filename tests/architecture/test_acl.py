"""Proof 6: the broker's ACL gives the manager what tables and bindings name, and no more.

A real mosquitto runs with the generated file. ``witness``, a user of the test's own with all
rights, sees what the manager's users publish, and publishes what they may or may not see.
"""

import queue
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.manager.bindings import load
from roost.manager.core.bindings.topics import WorkloadTopics, topics_of
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.site.acl import mosquitto_acl
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS
from roost.wire.topic import Topic

from tests.support.waiting import DEADLINE_S

NOT_AUTHORIZED = 135
WORKLOADS = Path(__file__).parents[2] / "workloads"
OTHER_BINDING = """
[[launch]]
topic = "meters/+/check"
key = "{run}"
for_each = "devices"
[launch.task]
proplet = "{each}"
image = "{image}"
[[launch.task.inputs]]
name = "table"
topic = "meters/{site}/table"
[[launch.task.outputs]]
file = "stdout"
topic = "meters/{site}/results/{each}"
[[launch.task.outputs]]
file = "log"
topic = "meters/{site}/log"
[[forward]]
from = "meters/+/results/+"
to = "dashboard/results"
"""
IDS = {
    "client": "c1", "task_id": "r1:p1", "proplet_id": "p1", "round_id": "r1", "version": 3,
    "name": "global_model", "experiment_id": "e1", "owner": "p1", "sha256": "a" * 64, "n": 0,
    "service": "p1", "survey_id": "t1", "sum_id": "s1", "schedule_id": "s1",
    "reader": "p1", "stream": "0" * 16, "consumer": "c1", "order_id": "o1",
}  # fmt: skip
ALL_TOPICS = (*TASK_TOPICS, *BLOB_TOPICS, *SERVICE_TOPICS, *ROUND_TOPICS)
PREFIX = "house-7/"
STRANGERS = (
    "anything", "fl/anything", "tasks/r1:p1/else", "fml/other", "meters/north/table",
    "meters/north/log", "meters/north/results/p1", "meters/north/check", "dashboard/results",
    "proplets/manager/presence", "proplets/manager-fwd/tasks/r1:p1/report",
    "fl/rounds/r1/updates/manager", "blobs/manager/" + "a" * 64 + "/0", "replies/c1/other",
    "services/manager/log-level", "services/manager/log-level/now",
    "services/coordinator/log-level", "services/coordinator/log-level/now",
    "services/manager-fwd/log-level",
)  # fmt: skip


def topic_of(topic: Topic) -> str:
    """Return one topic of a table's row."""
    names = {name: IDS[name] for name in IDS if f"{{{name}}}" in topic.template}
    return topic.format(**names)


PROBES = tuple(dict.fromkeys([*(topic_of(each) for each in ALL_TOPICS), *STRANGERS]))


@pytest.fixture(scope="module")
def workloads(tmp_path_factory: pytest.TempPathFactory) -> WorkloadTopics:
    """Return the topics of the learning binding and of one that is no learning workload."""
    folder = tmp_path_factory.mktemp("workloads")
    (folder / "meters.toml").write_text(OTHER_BINDING)
    shipped = WORKLOADS / "federated-learning.toml"
    (folder / shipped.name).write_bytes(shipped.read_bytes())
    return topics_of(load(folder))


@pytest.fixture(scope="module")
def port(
    tmp_path_factory: pytest.TempPathFactory,
    workloads: WorkloadTopics,
    start_mosquitto: Callable[[Path, str], Any],
) -> Iterator[int]:
    """Start mosquitto with the generated ACL and a witness who may do everything."""
    folder = tmp_path_factory.mktemp("acl-broker")
    acl = mosquitto_acl(workloads, prefix=PREFIX, proplets=("p1",))
    (folder / "acl").write_text(f"user witness\ntopic readwrite #\n\n{acl}")
    (folder / "acl").chmod(0o600)
    yield from start_mosquitto(folder, f"acl_file {folder}/acl\n")


class Client:
    """A connection of one user, which remembers what it got."""

    def __init__(self, user: str, port: int) -> None:
        self.inbox: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._acks: queue.SimpleQueue[tuple[int, int]] = queue.SimpleQueue()
        self._subscribed: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._connected: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self.paho = paho.Client(
            CallbackAPIVersion.VERSION2, client_id=f"test-{user}", protocol=paho.MQTTv5
        )
        self.paho.username_pw_set(user)
        self.paho.on_connect = lambda *args: self._connected.put(not args[3].is_failure)
        self.paho.on_subscribe = lambda *_: self._subscribed.put(None)
        self.paho.on_message = lambda _c, _u, message: self.inbox.put(
            message.topic.removeprefix(PREFIX)
        )
        self.paho.on_publish = lambda _c, _u, mid, reason, _p: self._acks.put((mid, reason.value))
        properties = Properties(PacketTypes.CONNECT)
        self.paho.connect("127.0.0.1", port, clean_start=True, properties=properties)
        self.paho.loop_start()
        assert self._connected.get(timeout=DEADLINE_S)

    def subscribe(self, topic_filter: str) -> None:
        """Subscribe, and return when the broker answered."""
        self.paho.subscribe(topic_filter, qos=1)
        self._subscribed.get(timeout=DEADLINE_S)

    def publish(self, topics: Iterable[str]) -> dict[str, int]:
        """Publish on each topic and return the broker's reason code for each."""
        sent = {self.paho.publish(PREFIX + topic, b"x", qos=1).mid: topic for topic in topics}
        answers = [self._acks.get(timeout=DEADLINE_S) for _ in sent]
        return {sent[mid]: code for mid, code in answers}

    def received_until(self, last: str) -> set[str]:
        """Return the topics that came before ``last``."""
        found: set[str] = set()
        while (topic := self.inbox.get(timeout=DEADLINE_S)) != last:
            found.add(topic)
        return found


@contextmanager
def connected(user: str, port: int) -> Iterator[Client]:
    """Connect a user for the length of a block."""
    client = Client(user, port)
    try:
        yield client
    finally:
        client.paho.disconnect()
        client.paho.loop_stop()


def named_by_table(roles: set[str], *, write: bool) -> set[str]:
    """Return the sample topics that the task side's tables give to these roles."""
    return {
        topic_of(each)
        for each in (*TASK_TOPICS, *BLOB_TOPICS)
        if roles.intersection(each.writers if write else each.readers)
    }


MAY_WRITE = {
    "manager": named_by_table({"manager"}, write=True)
    | {"services/manager/log-level/now", "blobs/manager/" + "a" * 64 + "/0"},
    "manager-fwd": {"fml/updates", "dashboard/results"},
}
MAY_READ = {
    "manager": named_by_table({"manager", "anyone", "observer"}, write=False)
    | {"fl/rounds/start", "fl/rounds/evaluate", "fl/consents/start", "meters/north/check",
       "fl/models/production/global_model",
       "proplets/manager-fwd/tasks/r1:p1/report", "proplets/manager/presence",
       "blobs/manager/" + "a" * 64 + "/0", "services/manager/log-level",
       "services/p1/heartbeat", "services/p1/problems"},
    "manager-fwd": {"fl/rounds/r1/updates/p1", "fl/rounds/r1/total", "meters/north/results/p1",
                    "fl/rounds/r1/updates/manager"},
}  # fmt: skip
LAST_READ = {"manager": "tasks/launch", "manager-fwd": "meters/north/results/p1"}


@pytest.mark.parametrize("user", ["manager", "manager-fwd"])
def test_manager_can_publish_only_to_declared_topics(user: str, port: int) -> None:
    """Part of architecture proof 6 (WIRE-080)."""
    with connected("witness", port) as witness, connected(user, port) as manager:
        witness.subscribe("#")
        answers = manager.publish(PROBES)
        witness.publish(["the/end"])
        arrived = witness.received_until("the/end")
    assert arrived == MAY_WRITE[user]
    refused = {topic for topic, code in answers.items() if code == NOT_AUTHORIZED}
    assert refused == set(PROBES) - MAY_WRITE[user]


@pytest.mark.parametrize("user", ["manager", "manager-fwd"])
def test_manager_can_read_only_declared_topics(user: str, port: int) -> None:
    """Part of architecture proof 6 (WIRE-080)."""
    last = LAST_READ[user]
    with connected("witness", port) as witness, connected(user, port) as manager:
        manager.subscribe("#")
        witness.publish([topic for topic in PROBES if topic != last])
        witness.publish([last])
        arrived = manager.received_until(last)
    assert arrived | {last} == MAY_READ[user]


def test_proplet_can_publish_only_under_its_own_id(port: int) -> None:
    """WIRE-081."""
    own = {
        "proplets/p1/presence", "proplets/p1/telemetry", "proplets/p1/tasks/r1:p1/report",
        "proplets/p1/tasks/r1:p1/printed", "proplets/p1/logged",
        "fl/rounds/r1/updates/p1", "fl/tables/t1/p1", "meters/north/results/p1", "meters/north/log",
        f"blobs/p1/{'a' * 64}/manifest", f"blobs/p1/{'a' * 64}/0",
        f"blobs/p1/{'a' * 64}/signatures", "blobs/p1/requests/p1",
        f"blobs/p1/{'a' * 64}/{'0' * 16}-p1",
        "services/p1/log-level/now", "services/p1/trouble", "outputs/p1/backup/list",
        "proplets/p1/keys", "tasks/sums/s1/parts/p1", "tasks/sums/s1/agreed/p1",
        "tasks/sums/s1/opened/p1", "fl/first/o1/p1", "fl/fits/s1/histograms/p1",
    }  # fmt: skip
    others = {topic.replace("p1", "p2") for topic in own} - own
    with connected("witness", port) as witness, connected("p1", port) as proplet:
        witness.subscribe("#")
        proplet.publish(sorted({*own, *others, *PROBES}))
        witness.publish(["the/end"])
        arrived = witness.received_until("the/end")
    assert arrived == own


def test_proplet_can_read_only_its_own_and_public_topics(port: int) -> None:
    """The siblings of model topics are denied (WIRE-081, WIRE-082)."""
    everyones = named_by_table({"anyone"}, write=False) | {
        topic_of(each) for each in ROUND_TOPICS if "anyone" in each.readers
    }
    own = named_by_table({"proplet"}, write=False) | {"meters/north/table", "services/p1/log-level"}
    last = "proplets/p1/tasks/r1:p1/stop"
    with connected("witness", port) as witness, connected("p1", port) as proplet:
        proplet.subscribe("#")
        others = {topic.replace("p1", "p2") for topic in own} - own
        witness.publish([topic for topic in (*PROBES, *sorted(others)) if topic != last])
        witness.publish([last])
        arrived = proplet.received_until(last) | {last}
    others_public = {each for each in PROBES if re.match(r"blobs/m|proplets/[^/]+/presence", each)}
    everyones = {each for each in everyones if not each.startswith("blobs/")}
    assert arrived == everyones | own | others_public


def test_manager_gets_workload_permissions_only_from_bindings(workloads: WorkloadTopics) -> None:
    """WIRE-080."""
    with_bindings, without = mosquitto_acl(workloads), mosquitto_acl(WorkloadTopics())
    assert "topic read fl/rounds/start" in _section(with_bindings, "manager")
    assert "topic write fml/updates" in _section(with_bindings, "manager-fwd")
    assert not _section(without, "manager-fwd")
    assert not [line for line in _section(without, "manager") if "fl/" in line or "fml/" in line]


def _section(acl: str, user: str) -> list[str]:
    """Return the lines of one user."""
    lines = acl.splitlines()
    start = lines.index(f"user {user}") + 1
    return lines[start : [*lines, ""].index("", start)]


def test_acl_has_only_per_user_rules_and_no_patterns(workloads: WorkloadTopics) -> None:
    """A pattern would give every user a proplet's permissions."""
    acl = mosquitto_acl(workloads, proplets=("p1",), viewers=("eye",)).splitlines()
    users = [line.removeprefix("user ") for line in acl if line.startswith("user ")]
    wanted = [
        "manager", "manager-fwd", "coordinator", "model-server", "sum-server", "dashboard",
        "operator", "eye",
        "p1", "ios-bridge", "phones",
    ]  # fmt: skip
    assert users == wanted
    first = next(n for n, line in enumerate(acl) if line and not line.startswith("#"))
    assert acl[first] == "user manager"
    assert not [line for line in acl if line.startswith("pattern") or "%" in line]


def test_other_proplets_blobs_are_readable_only_with_chained_tasks(
    workloads: WorkloadTopics,
) -> None:
    """A chained input may arrive as a blob of any proplet (WIRE-081)."""
    chained = replace(workloads, inputs=("meters/+/results/+",))
    assert "topic read blobs/+/+/+" not in _section(mosquitto_acl(workloads, proplets=["p"]), "p")
    assert "topic read blobs/+/+/+" in _section(mosquitto_acl(chained, proplets=["p"]), "p")


@pytest.mark.parametrize(
    ("reading", "owners"),
    [
        ('stream = { topics = ["out/+"], to = "alarms" }', set()),
        ('inputs = [{ name = "i", topic = "out/{proplet}" }]', {"p"}),
        ('inputs = [{ name = "i", topic = "total" }]', {"sum-server"}),
        ('inputs = [{ name = "i", topic = "out/q" }]', {"+"}),
    ],
)
def test_results_are_readable_only_as_far_as_input_files_need(
    tmp_path: Path, reading: str, owners: set[str]
) -> None:
    """WIRE-081."""
    tasks = (
        'outputs = [{ file = "o", topic = "out/{proplet}" }]',
        'outputs = [{ file = "o", topic = "total", sum = { at_least = 3 } }]',
        reading,
    )
    (tmp_path / "a.toml").write_text("".join(
        f'[[schedule]]\nname = "n{n}"\ncron = "@daily"\n[schedule.task]\nimage = "program:x"\n'
        f'proplets = "all"\n{task}\n' for n, task in enumerate(tasks)
    ))  # fmt: skip
    rules = _section(mosquitto_acl(topics_of(load(tmp_path)), proplets=["p"]), "p")
    assert {o for o in ("p", "sum-server", "+") if f"topic read blobs/{o}/+/+" in rules} == owners


@pytest.mark.parametrize(
    ("named", "is_denied"), [("fl/models/+", True), ("fl/models/index", False)]
)
def test_binding_can_name_the_model_index_as_an_input(named: str, is_denied: bool) -> None:
    """WIRE-082."""
    rules = _section(mosquitto_acl(WorkloadTopics(inputs=(named,)), proplets=["p"]), "p")
    assert ("topic deny fl/models/index" in rules) == is_denied


def test_proplet_placeholder_grants_write_access_under_the_proplet_id(tmp_path: Path) -> None:
    """TASK-155, WIRE-081."""
    binding = OTHER_BINDING.replace('proplet = "{each}"', 'proplets = "all"')
    (tmp_path / "a.toml").write_text(binding.replace("results/{each}", "results/{{proplet}}"))
    acl = mosquitto_acl(topics_of(load(tmp_path)), proplets=["p"])
    assert "topic write meters/+/results/p" in _section(acl, "p")


def test_default_output_topics_are_private_to_the_proplet_and_operators() -> None:
    acl = mosquitto_acl(WorkloadTopics(), proplets=["p", "q"], viewers=["v"])
    rights = {user: " ".join(_section(acl, user)) for user in ("p", "q", "operator", "v")}
    assert "topic read outputs/p/#" in rights["p"]
    assert "topic write outputs/p/#" in rights["p"]
    assert "outputs/p/" not in rights["q"]
    assert "topic read outputs/+/#" in rights["operator"]
    assert "outputs/" not in rights["v"]


def test_proplet_gets_permissions_for_topics_of_scheduled_tasks(tmp_path: Path) -> None:
    """WIRE-081."""
    (tmp_path / "a.toml").write_text(
        '[[schedule]]\nname = "n"\ncron = "@daily"\n[schedule.task]\nimage = "program:x"\n'
        'proplets = "all"\ninputs = [{ name = "i", topic = "plans/today" }]\n'
        'outputs = [{ file = "o", topic = "backups/{proplet}" }]\n'
        'stream = { topics = ["sensors/+"], to = "alarms" }\n'
    )
    found = _section(mosquitto_acl(topics_of(load(tmp_path)), proplets=["p"]), "p")
    for right in ("read plans/today", "write backups/p", "read sensors/+", "write alarms"):
        assert f"topic {right}" in found


def test_anonymous_clients_get_full_access_only_when_enabled(workloads: WorkloadTopics) -> None:
    """Rules before the first user apply to anonymous clients."""
    assert "topic readwrite #" not in mosquitto_acl(workloads)
    before, _, _ = mosquitto_acl(workloads, anonymous=True).partition("\nuser ")
    assert "topic readwrite #" in before


def test_shipped_binding_covers_all_round_topics_of_the_manager() -> None:
    workloads = topics_of(load(WORKLOADS))
    named = {*workloads.launches, *workloads.sources, *workloads.destinations}
    asked = {each.filter for each in ROUND_TOPICS if "manager" in (*each.readers, *each.writers)}
    assert asked <= named
    assert asked


def test_broker_under_test_is_real_mosquitto(mosquitto: str) -> None:
    said = subprocess.run([mosquitto, "-h"], capture_output=True, text=True, check=False)
    assert "mosquitto version" in said.stdout + said.stderr


def test_the_sum_server_may_publish_the_total_of_a_scheduled_sum(tmp_path: Path):
    (tmp_path / "a.toml").write_text(
        '[[schedule]]\nname = "n"\ncron = "@daily"\n[schedule.task]\nimage = "program:x"\n'
        'proplets = "all"\noutputs = [{ file = "o", topic = "warm", sum = { at_least = 3 } }]\n'
    )
    acl = mosquitto_acl(topics_of(load(tmp_path)), proplets=["p"])
    assert "topic write warm" in _section(acl, "sum-server")
    assert "topic write warm" not in _section(acl, "p")
