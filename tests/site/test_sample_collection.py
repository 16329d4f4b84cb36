"""A collection that follows, proposes and refuses sample declarations (TABLE-050, TABLE-055)."""

import json
import shutil
import threading
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from unittest.mock import patch

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.intake import Intake
from roost.site.collection.lost_sessions import LostSessions, record_connection
from roost.site.collection.options import apply_to_dataset
from roost.site.collection.sample_status import SampleStatus
from roost.site.collection.sidecar import CollectionSidecar
from roost.site.collection.sync import create_collector, merge_log
from roost.tables import AppendSettings, TableError, import_table
from roost.tables.appending.appender import inspect_table
from roost.tables.collecting import sample_feed
from roost.tables.collecting.declaration_file import load_declaration, save_declaration
from roost.tables.collecting.inbox import Inbox
from roost.tables.collecting.message_values import Message
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.mappings.stored_mapping import mapping_file

from tests.support.waiting import DEADLINE_S, wait_until

DECLARED = CollectionDeclaration(topic="room/#", label="busy", interval_s=0.1)


def minutes(first, count):
    for n in range(first, first + count):
        yield Message("room/door", b"ON" if n % 4 else b"OFF", 60.0 * n)
        yield Message("room/heat", b"%d.5" % (n % 7), 60.0 * n + 1)
        yield Message("room/busy", b"%d" % (n % 2), 60.0 * n + 30)


@pytest.fixture
def files(tmp_path):
    files = CollectionFiles(tmp_path / "room")
    files.inbox.parent.mkdir()
    files.declaration.write_bytes(DECLARED.to_file())
    return files


def run(files, messages=(), declared=DECLARED, readable=("room/#",)):
    """Do what one run of the sidecar does, and return its intake."""
    with closing(Inbox.open(files.inbox)) as inbox:
        intake = Intake(files.folder, declared, inbox, 0)
        for message in messages:
            intake.feed.receive(message)
            intake.feed.commit()
        intake.try_proposal(readable)
        if intake.feed.declaration:
            create_collector(files, declared, inbox, intake.feed.declaration).flush()
    return intake


def table(files):
    return inspect_table(files.folder, AppendSettings())


@contextmanager
def editing(files):
    mapping = json.loads(mapping_file(files.folder).read_text())
    yield mapping["samples"]
    mapping_file(files.folder).write_text(json.dumps(mapping))


@pytest.mark.parametrize("journal_bytes", [0, 1 << 16])
def test_no_sample_is_lost_or_repeated_by_restarts(files, journal_bytes):
    messages = [*minutes(0, 45)]
    with patch.object(sample_feed, "_MIN_JOURNAL_BYTES", journal_bytes):
        for start, end in ((0, 50), (50, 101), (101, 103), (103, 135)):
            run(files, messages[start:end])
    assert [*table(files).column("heat")] == [n % 7 + 0.5 for n in range(45)]
    assert [entry["name"] for entry in table(files).description["inputs"]] == ["door", "heat"]
    assert SampleStatus.read(files).counts["samples"] == 45


def test_a_redelivery_after_a_restart_is_skipped(files):
    run(files, minutes(0, 30))
    for expected in (1, 0):
        with closing(Inbox.open(files.inbox)) as inbox:
            feed = sample_feed.SampleFeed(inbox)
            samples = feed.receive(Message("room/heat", b"1", 1800), "receipt", is_resent=True)
            feed.commit()
        assert len(samples) == expected


def test_samples_are_published_only_if_services_may_read_their_topics(files):
    assert run(files, minutes(0, 30), readable=("room/readings",)).feed.declaration.publish == ""


@pytest.mark.parametrize(
    "goal", [{"forecast": "heat", "window": 3}, {"anomalies": True}, {"label": "busy", "window": 2}]
)
def test_windows_are_stored_with_the_columns_that_are_served(files, goal):
    declared = CollectionDeclaration(topic="room/#", **goal)
    declaration = run(files, minutes(0, 40), declared).feed.declaration
    assert [entry["name"] for entry in table(files).description["inputs"]] == [*declaration.columns]
    with editing(files) as samples:
        samples["stride"] = 2
    assert run(files, (), declared).problem == ""


def test_an_edit_takes_effect_or_is_refused_with_the_fix(files):
    intake = run(files, minutes(0, 30))
    assert not intake.is_outdated()
    with editing(files) as samples:
        samples["inputs"]["door"]["topic"] = "hall/door"
    assert intake.is_outdated()
    intake = run(files, [Message("hall/door", b"AJAR", 1799), *minutes(30, 1)])
    assert intake.filters == {"room/#", "hall/door"}
    assert [*table(files).column("door")][-1] == "AJAR"

    with editing(files) as samples:
        samples["inputs"]["gate"] = samples["inputs"].pop("door") | {"topic": "room/door"}
    problem = run(files, minutes(31, 1)).problem
    assert "stays in effect: the table 'room' also has the input 'door'" in problem
    assert table(files).rows == 32
    shutil.rmtree(files.folder)
    assert run(files, minutes(32, 30)).problem == ""
    assert [*table(files).columns] == ["heat", "gate", "busy"]

    mapping_file(files.folder).write_text("{")
    assert "correct it" in run(files).problem


def test_options_change_the_declaration_or_are_refused(files):
    run(files, minutes(0, 30))

    def collect(**options):
        options = CollectionDeclaration(**{"topic": "room/#", **options})
        apply_to_dataset(files.folder, options, DECLARED, None)
        return load_declaration(files.folder)

    for options, text in (
        ({"inputs": ["lux"]}, "matches nothing; choose from door, heat"),
        ({"predict": "number"}, "predicts classes"),
        ({"label": "other"}, "omit --label"),
        ({"anomalies": True}, "omit --anomalies"),
        ({"window": 3}, "lacks the input"),
        ({"topic": "hall/x"}, "reads nothing on hall/x"),
    ):
        with pytest.raises(TableError, match=text):
            collect(**options)
    assert collect(label="busy", ranges={"heat": (0, 9)}).inputs["heat"].range == (0, 9)
    assert collect(topic="hall/#").topics == ["hall/door", "hall/heat", "hall/busy"]


def test_another_topic_moves_only_a_feed_of_whole_rows(files):
    def topics(inputs, old, new):
        label = {"name": "y", "path": "y"}
        sources = {topic: {"topic": topic, "path": "v"} for topic in inputs}
        samples = {"inputs": sources, "trigger": inputs[0], "label": label}
        mapping_file(files.folder).write_text(json.dumps({"samples": samples}))
        options, earlier = (CollectionDeclaration(topic=topic) for topic in (new, old))
        apply_to_dataset(files.folder, options, earlier, None)
        return load_declaration(files.folder).topics

    assert topics(["a/1"], "a/1", "b/1") == ["b/1"]
    assert topics(["a/1"], "a/1", "a/+") == ["a/+"]
    assert topics(["a/1", "a/2"], "a/1", "a/#") == topics(["a/1", "a/2"], "a/1", "a/2")


def rows(topic):
    for n in range(30):
        row = {"heat": f"{n * 7 % 30}.5 C", "open": "yes" if n % 3 else "no", "busy": n % 2}
        yield Message(topic, json.dumps(row).encode(), n)


def test_complete_rows_keep_their_units_and_follow_the_topic(files):
    declared, notes = CollectionDeclaration(topic="room/a", label="busy"), []
    intake = run(files, rows("room/a"), declared)
    columns = table(files).columns
    assert (columns["heat"]["unit"], columns["open"]["kind"]) == ("C", "yes/no")
    run(files, rows("room/a"), declared)
    assert table(files).rows == 60
    for topic, earlier in (("room/#", declared), ("room/b", None)):
        options, current = CollectionDeclaration(topic=topic), intake.feed.declaration
        apply_to_dataset(files.folder, options, earlier, current, ["#"], notes.append)
        assert load_declaration(files.folder).topics == [topic]
    assert ["room/# includes that topic" in note for note in notes] == [True]


@pytest.mark.parametrize(("readable", "publish"), [("room/#", ""), ("#", "room/readings")])
def test_moved_topics_are_published_only_if_services_may_read_them(files, readable, publish):
    run(files, minutes(0, 30))
    options, notes = CollectionDeclaration(topic="private/#"), []
    apply_to_dataset(files.folder, options, DECLARED, None, [readable], notes.append)
    assert (load_declaration(files.folder).publish, len(notes)) == (publish, not publish)


def test_the_status_names_undeclared_topics(files):
    run(files, minutes(0, 30))
    run(files, [Message(f"room/{name}", b"1") for name in ("slow", "readings", "predictions")])
    lines = SampleStatus.read(files).to_lines(files.folder)
    assert "  left out: room/slow (received, but not declared)" in lines


def test_undeclared_topics_omit_left_out_inputs_and_other_collections_samples(files):
    uptimes = [Message("room/sensor/uptime/state", b"%d" % n, 60.0 * n) for n in range(30)]
    run(files, [*uptimes, *minutes(0, 30)])
    second = CollectionFiles(files.folder.with_name("odd"))
    save_declaration(second.folder, replace(load_declaration(files.folder), publish="room/odd"))
    run(files, [uptimes[0], Message("room/odd", b"{}"), Message("room/downtime", b"1")])
    assert [*SampleStatus.read(files).left_out] == ["uptime", "room/downtime"]


def test_the_status_explains_a_forecast_whose_sensor_slows_down(files):
    declared = CollectionDeclaration(topic="room/#", forecast="heat")
    run(files, minutes(0, 30), declared)
    text = "\n".join(SampleStatus.read(files).to_lines(files.folder))
    assert "a window starts again after a pause of more than 150 s" in text
    assert "raise" not in text
    run(files, [message for n in range(40, 100, 10) for message in minutes(n, 1)], declared)
    text = "\n".join(SampleStatus.read(files).to_lines(files.folder))
    assert "5 readings not stored because a gap interrupted their window" in text
    assert "needs 13 consecutive readings" in text
    assert 'raise "max_gap_s"' in text


def test_the_status_explains_labels_that_miss_readings_without_a_time(files):
    run(files, minutes(0, 30))
    with editing(files) as samples:
        samples["label"] |= {"path": "busy", "time": "at"}
    for is_queued in (False, True):
        label = b'{"busy": %d, "at": %d}' % (is_queued, 1850 if is_queued else 9)
        reading = Message("room/heat", b"1", 1800 + 99 * is_queued, is_queued=is_queued)
        run(files, [reading, Message("room/busy", label, reading.at)])
        text = "\n".join(SampleStatus.read(files).to_lines(files.folder))
        assert "1 labels without a sample" in text
        for part in ("1 not stored because", "1 labels of such samples", 'set "time"'):
            assert (part in text) == is_queued


def test_the_status_explains_how_windows_can_span_a_restart(files):
    run(files, minutes(0, 40), declared := CollectionDeclaration(topic="room/#", forecast="heat"))
    run(files, [Message("room/busy", b"1", 9000, is_queued=True)], declared)
    assert 'raise "max_gap_s" above' in "\n".join(SampleStatus.read(files).to_lines(files.folder))


def test_the_samples_of_another_collection_are_not_inputs(files):
    run(files, minutes(0, 30))
    second = CollectionFiles(files.folder.with_name("odd"))
    second.inbox.parent.mkdir()
    samples = [Message("room/readings", b'{"heat": %d}' % (n % 7), 60.0 * n) for n in range(30)]
    declared = CollectionDeclaration(topic="room/#", anomalies=True)
    intake = run(second, [*minutes(0, 30), *samples], declared)
    assert [*intake.feed.declaration.inputs] == ["door", "heat"]
    assert intake.feed.left_out == {"room/busy": "another dataset's label"}


def test_a_label_is_no_input_before_its_own_collection_has_a_declaration(files):
    second = CollectionFiles(files.folder.with_name("next"))
    second.inbox.parent.mkdir()
    declared = CollectionDeclaration(topic="room/#", forecast="HEAT")
    assert [*run(second, minutes(0, 30), declared).feed.declaration.inputs] == ["door", "heat"]
    apply_to_dataset(second.folder, declared, declared, None)


def test_a_deleted_table_is_not_rebuilt_with_the_columns_before_an_edit(files):
    run(files, minutes(0, 30))
    with editing(files) as samples:
        samples["inputs"]["warmth"] = samples["inputs"]["heat"]
    with closing(Inbox.open(files.inbox)) as inbox:
        intake, ended = Intake(files.folder, DECLARED, inbox, 0), threading.Event()
        for message in minutes(30, 35):
            intake.feed.receive(message)
        intake.feed.commit()
        shutil.rmtree(files.folder)
        ended.set()
        CollectionSidecar(files, DECLARED)._append_periodically(intake, ended)
        assert not files.folder.exists()
        create_collector(files, DECLARED, inbox, load_declaration(files.folder)).append()
        assert run(files, minutes(65, 32)).problem == ""
        assert inbox.counts() == {"stored": 32, "pending": 0, "rejected": 35}
    assert {*table(files).columns} == {"door", "heat", "warmth", "busy"}


def test_the_first_table_does_not_wait_for_the_interval(files):
    declared, ended = DECLARED.model_copy(update={"interval_s": 3600}), threading.Event()
    run(files, minutes(0, 30))
    shutil.rmtree(files.folder)
    sidecar = CollectionSidecar(files, declared)
    with closing(Inbox.open(files.inbox)) as inbox, ExitStack() as stack:
        intake = Intake(files.folder, declared, inbox, 0)
        thread = threading.Thread(target=sidecar._append_periodically, args=[intake, ended])
        thread.start()
        stack.callback(thread.join)
        stack.callback(ended.set)
        wait_until(lambda: inbox.counts()["stored"] == 0)  # The first append found no readings.
        for message in minutes(30, 30):
            intake.feed.receive(message)
        intake.feed.commit()
        wait_until(lambda: inbox.counts() == {"stored": 30, "pending": 0, "rejected": 0})


def test_a_table_without_a_declaration_keeps_taking_whole_messages(files, tmp_path):
    (tmp_path / "a.csv").write_text("ts,busy\n" + "".join(f"{n},{n % 2}\n" for n in range(30)))
    import_table(tmp_path / "a.csv", files.folder, "busy")
    assert run(files).takes_whole_rows
    assert (
        apply_to_dataset(files.folder, CollectionDeclaration(topic="a"), None, None).label == "busy"
    )
    with pytest.raises(TableError, match="--leave-out would change its table"):
        apply_to_dataset(
            files.folder, DECLARED.model_copy(update={"leave_out": ["ts"]}), None, None
        )


def test_the_sidecar_stores_the_inputs_that_it_serves(files, make_broker, tmp_path):
    """TABLE-052."""
    url, broker_file = make_broker().url, tmp_path / "local-broker.toml"
    broker_file.write_text(f'url = "{url}"\nread = ["room/#"]\n')
    sidecar = CollectionSidecar(files, DECLARED)
    thread = threading.Thread(target=sidecar.run, args=[broker_file])
    with BrokerConnection.connect(url) as local, ExitStack() as stack:
        local.subscribe("room/readings")
        thread.start()
        stack.callback(thread.join)
        stack.callback(sidecar.stopping.set)
        wait_until(lambda: files.status.exists() and "true" in files.status.read_text())
        for message in minutes(0, 30):
            local.publish(message.topic, message.payload)
        wait_until(files.folder.exists)
        for message in minutes(30, 5):
            local.publish(message.topic, message.payload)
        served = [
            json.loads(local.await_message(bool, DEADLINE_S, "no sample").payload) for _ in range(5)
        ]
        wait_until(lambda: merge_log(files.folder) or table(files).rows == 35)
    assert len({sample.pop("id") for sample in served}) == 5
    stored = zip(table(files).column("door"), table(files).column("heat"), strict=True)
    assert served == [{"door": door, "heat": heat} for door, heat in stored][30:]


def test_a_session_that_the_broker_lost_is_counted(files, broker, tmp_path):
    """TABLE-057."""
    broker_file = tmp_path / "local-broker.toml"
    broker_file.write_text(f'url = "{broker.url}"\n')
    sidecar = CollectionSidecar(files, DECLARED)
    thread = threading.Thread(target=sidecar.run, args=[broker_file])
    with ExitStack() as stack:
        thread.start()
        stack.callback(thread.join)
        stack.callback(sidecar.stopping.set)
        wait_until(lambda: files.status.exists() and "true" in files.status.read_text())
        assert LostSessions.read(files).to_lines() == []
        broker.kill()
        broker.start()
        wait_until(lambda: LostSessions.read(files).count == 1)
    assert LostSessions.read(files).to_lines()[0].startswith("lost sessions: 1, the last found at")


def test_only_a_session_that_the_broker_had_can_be_lost(files):
    """TABLE-057. Another topic, or collecting again after a stop, starts a new session."""
    files.lost_sessions.write_text("damaged")
    counts = []
    for session, is_resumed in [("a", 0), ("a", 1), ("a", 0), ("b", 0), ("b", 1), ("b", 0)]:
        record_connection(files, session, is_resumed=bool(is_resumed))
        counts.append(LostSessions.read(files).count)
    assert counts == [0, 0, 1, 1, 1, 2]


@pytest.mark.thorough
def test_a_restart_gives_no_reading_the_label_of_another(files, make_broker, tmp_path):
    """TABLE-056. Each label has the time of its reading, and repeats its value."""
    url, broker_file = make_broker().url, tmp_path / "local-broker.toml"
    broker_file.write_text(f'url = "{url}"\n')
    label = {"name": "copy", "topic": "room/copy", "path": "v", "time": "at", "predict": "number"}
    samples = {"inputs": {"heat": {"topic": "room/heat"}}, "trigger": "room/heat", "label": label}
    save_declaration(files.folder, SampleDeclaration.from_json(samples))
    times = []

    @contextmanager
    def collecting():
        files.status.unlink(missing_ok=True)
        sidecar = CollectionSidecar(files, DECLARED)
        thread = threading.Thread(target=sidecar.run, args=[broker_file])
        thread.start()
        try:
            wait_until(lambda: files.status.exists() and "true" in files.status.read_text())
            yield sidecar
        finally:
            sidecar.stopping.set()
            thread.join()

    def count(name):
        return SampleStatus.read(files).counts.get(name, 0)

    def send_readings(number, *, is_awaited):
        for _ in range(number):
            times.append(time.time())
            local.publish("room/heat", b"%d" % len(times))
            wait_until(lambda: not is_awaited or count("samples") == len(times))

    with BrokerConnection.connect(url) as local:
        with collecting():
            send_readings(1, is_awaited=True)
        send_readings(150, is_awaited=False)
        with collecting() as sidecar:
            wait_until(lambda: count("samples") == 151 and sidecar._boundary._drained)
            send_readings(1, is_awaited=True)
            for value, at in reversed([*enumerate(times, 1)][1:]):
                local.publish("room/copy", json.dumps({"v": value, "at": at}).encode())
            wait_until(lambda: count("untimed_labels") == 150)
    assert (count("untimed"), count("unmatched"), count("waiting")) == (150, 0, 1)
    with closing(Inbox.open(files.inbox)) as inbox:
        assert [*map(json.loads, inbox.read(9).values())] == [{"heat": 152, "copy": 152}]


def test_a_unit_can_be_declared_for_a_table_of_bare_numbers(files):
    run(files, minutes(0, 30))
    with editing(files) as samples:
        samples["inputs"]["heat"]["unit"] = "C"
    run(files, [Message("room/heat", b"21.5 C", 1801), Message("room/busy", b"1", 1830)])
    assert [*table(files).column("heat")][30:] == [21.5]


def test_another_unit_than_the_stored_one_is_refused(files):
    run(files, rows("room/a"))
    with editing(files) as samples:
        samples["inputs"]["heat"]["unit"] = "F"
    assert "has 'heat' in C, not F" in run(files).problem


def test_repeating_the_command_after_a_stop_keeps_a_narrowed_declaration(files):
    run(files, rows("room/a"))
    with editing(files) as samples:
        for source in samples["inputs"].values():
            source["topic"] = samples["trigger"] = "room/a"
    edited = load_declaration(files.folder)
    apply_to_dataset(files.folder, DECLARED, None, edited)
    assert load_declaration(files.folder) == edited
