"""All tests that need Apache Kafka. They share one node, because a file runs in one process."""

from __future__ import annotations

import gc
import getpass
import json
import random
import re
import secrets
import shlex
import socket
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from itertools import count, islice
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource
from confluent_kafka.cimpl import NewTopic
from roost.client import connect
from roost.client.mqtt.connection import BrokerConnection
from roost.site.state_dir import StateDir
from roost.streaming.file_encoding import pack_file, unpack_file
from roost.streaming.kafka import Kafka
from roost.streaming.record_log import LogRejectedError, LogUnavailableError, Record, RecordLog
from roost.streaming.task_delegation import delegate_task

from tests.conftest import Mosquitto
from tests.support.cli import Roost, roost, start, state, up
from tests.support.kafka import PASSWORD, SecuredKafka, login, secured_kafka
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

from .conftest import Log, MemoryLog
from .test_tasks import make_task

__all__ = ["roost", "state"]

pytestmark = [pytest.mark.system, pytest.mark.extra]
Connections = Callable[[str], RecordLog]
GUIDE = Path(__file__).parents[2] / "docs/guides/tasks/streams.md"


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredKafka]:
    """Run one node for this file."""
    with secured_kafka(tmp_path_factory.mktemp("kafka")) as node:
        yield node


@pytest.fixture(autouse=True)
def _close_clients() -> Iterator[None]:
    """Free clients that tracebacks hold, before a command's `gc.freeze` makes them permanent."""
    yield
    gc.collect()


@pytest.fixture(params=["memory", "kafka"])
def connections(request: pytest.FixtureRequest) -> Connections:
    """Connect by name to Kafka, or to the log in memory, which must behave like it."""
    if request.param == "memory":
        log = Log()
        return lambda name: MemoryLog(log, name)
    return request.getfixturevalue("kafka").connect


def some(records: Iterator[Record | None]) -> Record:
    """Return the next record."""
    return next(record for record in records if record is not None)


def test_reader_resumes_after_its_committed_offset(connections: Connections) -> None:
    topic, name = secrets.token_hex(4), secrets.token_hex(4)
    first = connections(name).follow(topic, 0.01)
    assert next(first) is None
    connections("writer").send(topic, [("a", b"1"), ("b", b"2"), ("a", b"3")])
    reader = connections(name)
    records = reader.follow(topic, 1.0)
    one, two = some(records), some(records)
    assert [(record.key, record.value) for record in (one, two)] == [(b"a", b"1"), (b"b", b"2")]
    reader.commit(one)
    assert some(connections(name).follow(topic, 1.0)).value == b"2"
    assert some(connections(f"{name}-other").follow(topic, 1.0)).value == b"1"


@pytest.mark.parametrize("size", [0, 10, 500_000, 500_001, 1_700_000])
def test_files_of_any_size_round_trip(connections: Connections, size: int) -> None:
    """Large files are split into chunks."""
    content = secrets.token_bytes(size)
    connection = connections("writer")
    packed = pack_file(connection, content)
    assert ("sha256" in packed) == (size > 500_000)
    pack_file(connection, secrets.token_bytes(600_000))
    assert unpack_file(connections("reader"), packed) == content


def test_json_file_is_packed_as_plain_json(connections: Connections) -> None:
    packed = pack_file(connections("writer"), b'{"w": [0.1, 1e-7], "name": "\xc3\xa4"}')
    assert packed == {"json": {"w": [0.1, 1e-7], "name": "ä"}}
    assert unpack_file(connections("reader"), packed) == '{"w":[0.1,1e-07],"name":"ä"}'.encode()


def test_unpack_rejects_a_checksum_mismatch_or_unknown_encoding(connections: Connections) -> None:
    connection = connections("writer")
    packed = pack_file(connection, secrets.token_bytes(500_001))
    with pytest.raises(ValueError, match="no longer match their checksum"):
        unpack_file(connection, {**packed, "offsets": packed["offsets"][:1]})
    with pytest.raises(ValueError, match="a file must have json, base64 or sha256"):
        unpack_file(connection, {"text": ""})


def test_reader_gets_all_partitions_of_a_concurrently_created_topic(
    kafka: SecuredKafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = secrets.token_hex(4)

    class Admin(AdminClient):
        def create_topics(self, topics: list[NewTopic], **options: Any) -> dict[str, Future[None]]:
            super().create_topics([NewTopic(topic, 3)])[topic].result(DEADLINE_S)
            return super().create_topics(topics, **options)

    monkeypatch.setattr("roost.streaming.kafka.AdminClient", Admin)
    records = kafka.connect("reader").follow(topic, 0.01)
    next(records)
    kafka.connect("writer").send(topic, [(str(key), b"") for key in range(9)])
    found = {record.key for record in islice(filter(None, records), 9)}
    assert found == {str(key).encode() for key in range(9)}


def test_reader_picks_up_new_partitions_without_duplicates(
    kafka: SecuredKafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, first = secrets.token_hex(4), iter([1])

    class Admin(AdminClient):
        def describe_topics(self, *asked: Any, **more: Any) -> Any:
            found = super().describe_topics(*asked, **more)
            description = found[topic].result()
            description.partitions = description.partitions[: next(first, None)]
            return found

    kafka.create_topic(topic, 3)
    writer, keys = kafka.connect("writer"), [str(key) for key in range(30)]
    writer.send(topic, [(key, b"") for key in keys])
    monkeypatch.setattr("roost.streaming.kafka.AdminClient", Admin)
    monkeypatch.setattr("roost.streaming.kafka._METADATA_REFRESH_S", 0.5)
    reader, found = kafka.connect(topic), []
    records = filter(None, reader.follow(topic, 0.01))
    for _ in range(2):  # A duplicate would precede its partition's second batch.
        for record in islice(records, 30):
            reader.commit(record)
            found.append((record.partition, record.offset))
        writer.send(topic, [(key, b"") for key in keys])
    assert len(set(found)) == 60


def test_unreachable_kafka_error_names_the_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("roost.streaming.kafka._CONNECT_TIMEOUTS_S", (0.2,))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(LogUnavailableError, match=f"Kafka at {address} is not responding"):
            Kafka(address, "any").send("topic", [("", b"")])


def test_unknown_kafka_option_is_reported_on_send_and_follow(kafka: SecuredKafka) -> None:
    connection = Kafka(kafka.servers, "any", {"no.such": "1"})
    with pytest.raises(LogUnavailableError, match="No such configuration property"):
        connection.send("topic", [("", b"")])
    with pytest.raises(LogUnavailableError, match="No such configuration property"):
        next(connection.follow("topic", 0.01))


def test_old_responses_of_other_nodes_are_skipped(
    kafka: SecuredKafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: days of old responses in other partitions were read again."""
    tasks, answers = secrets.token_hex(4), secrets.token_hex(4)
    kafka.create_topic(answers, 4)
    others = kafka.connect("others")
    for node in range(40):
        others.send(answers, [(f"node-{node}", b"{}")])
    came: list[int] = []

    class Counting(Kafka):
        def send(self, topic: str, records: Any) -> Any:
            done = super().send(topic, records)
            if topic == tasks:  # the node is quick
                request = json.loads(records[0][1])
                answer = {"task_id": request["task_id"], "out": {}}
                super().send(answers, [("north", json.dumps(answer).encode()), ("north", b"{}")])
            return done

        def follow(self, topic: str, wait_s: float) -> Any:
            came.append(0)
            for record in super().follow(topic, wait_s):
                came[-1] += record is not None and record.key != b"north"
                yield record

    for number in range(2):
        delegate_task(
            Counting(kafka.servers, tasks, login()),
            make_task(tmp_path, f"t{number}"),
            "north",
            (tasks, answers),
        )
    assert came == [0, 0]


def test_offset_is_recommitted_periodically(
    kafka: SecuredKafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kafka expires offsets after 7 days, and a node would then reread all old tasks."""
    monkeypatch.setattr("roost.streaming.kafka._RECOMMIT_INTERVAL_S", 0.0)
    noted: list[int] = []

    class Reader(Consumer):
        def commit(self, **places: Any) -> Any:
            noted.extend(position.offset for position in places["offsets"])
            return super().commit(**places)

    topic = secrets.token_hex(4)
    kafka.connect("writer").send(topic, [("", b"1"), ("", b"2"), ("", b"3")])
    monkeypatch.setattr("roost.streaming.kafka.Consumer", Reader)
    connection = kafka.connect(topic)
    records = connection.follow(topic, 0.01)
    connection.commit(next(filter(None, records)))
    noted.clear()
    next(records)
    next(records)
    assert set(noted) == {1}


def test_concurrent_unnamed_forwarders_write_to_their_own_kafka_topics(
    broker: Mosquitto, kafka: SecuredKafka
) -> None:
    run, wanted = secrets.token_hex(4), ("rooms", "yards")
    found: dict[str, set[bytes]] = {name: set() for name in wanted}
    command = [sys.executable, "-m", "roost.cli", "kafka", "copy", "--config", kafka.config]
    with BrokerConnection.connect(broker.url) as wire, ExitStack() as stack:
        for name in wanted:
            where = ["--broker", broker.url, "--topic", f"{name}-{run}", f"{name}/+"]
            copying = stack.enter_context(Process([*command, *where]))
            stack.callback(copying.kill)
        records = {name: kafka.connect("reader").follow(f"{name}-{run}", 0.1) for name in wanted}
        for number in count():
            for name in wanted:
                wire.publish(f"{name}/{number}", b"")
                if (record := next(records[name])) is not None:
                    found[name].add(record.key)
            if min(map(len, found.values())) > 20:
                break
    for name, keys in found.items():
        assert len(keys) > 20
        assert {key.split(b"/")[0] for key in keys} == {name.encode()}


def test_no_message_is_lost_when_the_forwarder_is_killed_repeatedly(
    broker: Mosquitto, kafka: SecuredKafka
) -> None:
    """A message is acknowledged only after Kafka has stored its record."""
    dice, topic = random.Random(14), f"kills-{secrets.token_hex(4)}"
    where = ["--config", kafka.config, "--broker", broker.url, "--topic", topic]
    command = [sys.executable, "-m", "roost.cli", "kafka", "copy", "room/+", *where]
    wanted, found = {b"%d" % number for number in range(2000)}, set[bytes]()
    records = kafka.connect("reader").follow(topic, 2.0)
    with BrokerConnection.connect(broker.url) as wire, ExitStack() as stack:
        copying = stack.enter_context(Process(command))
        wire.publish("room/0", b"before", retain=True)
        assert next(filter(None, records)).value == b"before"
        copying.kill()
        for payload in wanted:
            wire.publish("room/1", payload)
        kills = dice.sample(range(200, 1800), 6)
        for until in [*sorted(kills), 2000]:
            copying, waited = stack.enter_context(Process(command)), 0
            while len(found) < until:
                record = next(records)
                if record is None:
                    waited += 1
                    assert waited < 30, f"{until - len(found)} are lost"
                elif record.key == b"room/1":
                    found.add(record.value)
            copying.kill()
    assert found == wanted


def test_writer_creates_its_topic_with_a_week_of_retention(kafka: SecuredKafka) -> None:
    kafka.connect("writer").send("written", [("", b"")])
    (future,) = kafka.admin.describe_configs([ConfigResource("topic", "written")]).values()
    config = {name: entry.value for name, entry in future.result().items()}
    assert (config["cleanup.policy"], config["retention.ms"]) == ("delete", "604800000")


def test_topic_is_created_if_a_policy_forbids_its_retention(
    kafka: SecuredKafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Admin(AdminClient):
        def create_topics(self, topics: list[NewTopic], **options: Any) -> Any:
            if "retention.ms" in topics[0].config:
                raise KafkaException(KafkaError(KafkaError.POLICY_VIOLATION))
            return super().create_topics(topics, **options)

    monkeypatch.setattr("roost.streaming.kafka.AdminClient", Admin)
    assert kafka.connect("writer").send("regulated", [("", b"")]) == [(0, 0)]


def test_user_who_cannot_create_topics_can_use_them_once_they_exist(kafka: SecuredKafka) -> None:
    log = kafka.connect("south-group", "south")
    message = "cannot create topic 'south-new': user 'south' needs the Create permission"
    with pytest.raises(LogRejectedError, match=message):
        log.send("south-new", [("", b"1")])
    with pytest.raises(LogRejectedError, match=message):
        next(log.follow("south-new", 0.01))
    kafka.create_topic("south-new", 1)
    log.pass_over("south-new", "task")
    log.send("south-new", [("", b"2")])
    assert some(log.follow("south-new", 0.1)).value == b"2"


def test_missing_topic_and_group_permissions_are_named(kafka: SecuredKafka) -> None:
    kafka.create_topic("readonly", 1)
    log = kafka.connect("other", "south")
    for topic in ("readonly", "hidden"):
        with pytest.raises(LogRejectedError, match=f"'{topic}': user 'south' needs the Write"):
            log.send(topic, [("", b"")])
    with pytest.raises(LogRejectedError, match="'hidden': user 'south' needs the Read"):
        next(log.fetch("hidden", 0, [0]))
    with pytest.raises(LogRejectedError, match="Read permission on the consumer group 'other'"):
        some(log.follow("readonly", 0.1))


def test_wrong_password_is_reported_as_a_rejected_login(kafka: SecuredKafka, roost: Roost) -> None:
    options = ["-F", kafka.config, "--set", "sasl.password=mistyped"]
    result = roost("kafka", "work", *options, "--node", "north", "--", "true")
    assert result.code == 1
    assert "rejected the login of user 'north'" in result.err
    assert "mistyped" not in result.out + result.err


def test_missing_login_is_suggested_as_the_cause(kafka: SecuredKafka) -> None:
    with pytest.raises(LogUnavailableError, match="may require TLS or a SASL login"):
        Kafka(kafka.servers, "any", {"reconnect.backoff.ms": "200"}).check()


ADD_ONE = """
import numpy as np
import roost.train as fl
model = {"w": np.zeros(300_000, np.float32)}
with fl.round(model, samples=10):
    model["w"] += 1
"""


@pytest.mark.slow
def test_guide_trains_a_large_model_and_keeps_the_password_secret(
    kafka: SecuredKafka, roost: Roost, state: StateDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The model is sent in chunks, and the proxy runs in the sandbox."""
    guide = GUIDE.read_text().partition("\n## Kafka integration\n")[2]
    guide = guide.replace("\\\n", "").replace("--rounds 10", "--rounds 1")
    guide = guide.replace("HOST:PORT", kafka.servers).replace("$USER", getpass.getuser())
    properties = re.findall(r"```properties\n(.*?)```", guide, re.DOTALL)[0]
    properties = properties.replace("SASL_SSL", "SASL_PLAINTEXT").replace("PASSWORD", PASSWORD)
    Path("kafka.properties").touch(0o600)
    Path("kafka.properties").write_text(properties, "utf-8-sig", newline="\r\n")
    Path("train.py").write_text(ADD_ONE)
    work, allow, train, *_ = map(shlex.split, re.findall(r"^roost (.*)", guide, re.MULTILINE))
    monkeypatch.setenv("ROOST_STATE", str(state.root))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    with ExitStack() as stack:
        worker = stack.enter_context(start(*work))
        stack.callback(worker.kill)
        stack.enter_context(up(state, "--proplets", 1, "--port", free_port()))
        results = [roost(*allow), roost(*train, "--id", "kafka")]
        assert [result.code for result in results] == [0, 0], results
        client = connect(state=state.root)
        assert set(client.models.pull("fl/models/digits_v1")["w"]) == {1}
        worker.terminate()
        assert PASSWORD not in repr((results, worker.communicate()))
    files = filter(Path.is_file, state.root.rglob("*"))
    assert [file for file in files if PASSWORD.encode() in file.read_bytes()] == []
