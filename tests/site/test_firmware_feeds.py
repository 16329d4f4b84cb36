"""Collecting from common firmware, on a device outside UTC (TABLE-054, TABLE-058 to TABLE-061)."""

import json
import re
import shlex
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta, timezone
from unittest.mock import patch

import pytest
from roost.cli.commands.datasets import data_collect
from roost.proplet.adapters.input_faults import find_input_faults
from roost.proplet.core.mount_rules import MountRules
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.intake import Intake
from roost.site.collection.local_problems import find_local_problems
from roost.site.collection.sample_status import SampleStatus
from roost.site.collection.sidecar import CollectionSidecar
from roost.site.collection.sync import create_collector
from roost.site.state_dir import StateDir
from roost.tables import AppendSettings
from roost.tables.appending.appender import inspect_table
from roost.tables.collecting.declaration_file import load_declaration
from roost.tables.collecting.inbox import Inbox
from roost.tables.collecting.sample_feed import SampleFeed
from roost.tables.mappings.stored_mapping import mapping_file
from roost.tables.schemas.reconciliation import reconcile_tables

from tests.site import firmware_feeds as feeds
from tests.site.firmware_feeds import publish
from tests.support.cli import roost  # noqa: F401 - a fixture

TTS = "uplink_message.decoded_payload."
TASMOTA = ["SCD40.CarbonDioxide", "SCD40.Temperature"]
TASMOTA += ["ENERGY.Power", "ENERGY.Voltage", "ENERGY.Current"]
FEEDS = {
    feeds.zigbee2mqtt: ("zigbee2mqtt/#", "occupancy", ["co2", "temperature", "humidity"]),
    feeds.zigbee2mqtt_attributes: (
        "zigbee2mqtt/#",
        "occupancy",
        ["co2", "temperature", "humidity"],
    ),
    feeds.tasmota: ("tele/#", "occupied", TASMOTA),
    feeds.esphome: ("#", "occupied", ["co2", "light", "temperature"]),
    feeds.shelly_gen1: ("shellies/#", "sensor/state", ["power", "relay/0", "temperature"]),
    feeds.shelly_gen1_input: ("shellies/#", "input/0", ["power"]),
    feeds.shelly_motion: ("shellies/#", "motion", ["power"]),
    feeds.shelly_gen2: ("shellies/#", "input:0", ["apower", "output", "voltage", "current"]),
    feeds.shelly_gen2_events: (
        "shellies/#",
        "input:0.state",
        ["params.switch:0.apower", "params.switch:0.current"],
    ),
    feeds.things_stack: ("v3/#", "occupied", [f"{TTS}co2", f"{TTS}temperature"]),
}
"""Each firmware's filter, label and inputs. The first input shows whether the office is busy."""


class _Device:
    """A device whose owner runs commands, and whose collector runs only in `receive`."""

    def __init__(self, root, run):
        self.state, self._run = StateDir.at(root), run
        self.files = CollectionFiles(self.state.mount("proplet-1", "office"))
        self.files.inbox.parent.mkdir(parents=True)
        self.run("roost data local-broker mqtt://127.0.0.1:1 --read 'tele/#' --reports")
        self.served = []

    def run(self, command):
        words = shlex.split(command)[1:]
        device = [] if "--on" in words else ["--on", "proplet-1"]
        result = self._run(*words, *device, "--state", self.state.root)
        assert result.code == 0, result.err
        return result.out + result.err

    def collect(self, options=""):
        return self.run(f"roost data collect --dataset office {options}")

    def receive(self, messages=()):
        """Do what one run of the sidecar does, with a proposal after every 20 messages."""
        declared = self.files.read_declaration()
        with closing(Inbox.open(self.files.inbox)) as inbox:
            intake = Intake(self.files.folder, declared, inbox, 0)
            for index, message in enumerate(messages):
                self.served += intake.feed.receive(message)
                if index % 20 == 0 and not intake.awaits_choice:
                    intake._next_proposal = 0
                    intake.try_proposal(("tele/#",))
            intake._next_proposal = 0
            intake.try_proposal(("tele/#",))
            intake.feed.commit()
            if intake.feed.declaration:
                create_collector(self.files, declared, inbox, intake.feed.declaration).flush()
            CollectionSidecar(self.files, declared)._report(None, intake)
        return self

    @property
    def table(self):
        return inspect_table(self.files.folder, AppendSettings())

    @property
    def inputs(self):
        return {entry["name"] for entry in self.table.description["inputs"]}

    @property
    def problems(self):
        return {problem.code: problem for problem in find_local_problems(self.files.folder)}

    def count_wrong_labels(self, name, start=0):
        table, limit = self.table, 50 if "power" in name.lower() else 700
        rows = [*zip(table.column(name), table.column(table.label), strict=True)][start:]
        assert len(rows) >= 20
        return sum((value > limit) != (label in (1, "ON", "open")) for value, label in rows)

    @contextmanager
    def editing(self):
        file = mapping_file(self.files.folder)
        mapping = json.loads(file.read_text()) if file.exists() else {"samples": {}}
        yield mapping["samples"]
        file.write_text(json.dumps(mapping))

    def declare(self, **samples):
        with self.editing() as stored:
            stored.update(samples)
        self.collect("'#'")
        return self


@pytest.fixture
def make_device(tmp_path, roost, monkeypatch):  # noqa: F811
    monkeypatch.setenv("TZ", "America/Denver")
    monkeypatch.setattr(data_collect, "START_TIMEOUT_S", 0)
    return lambda name: _Device(tmp_path / name, roost)


@pytest.fixture
def device(make_device):
    return make_device("site")


def start(device, firmware, options="", steps=range(-1, 70), **office):
    topic, label, _ = FEEDS[firmware]
    device.collect(f"'{topic}' --label {label} {options}")
    return device.receive(publish(firmware, steps, **office))


@pytest.mark.parametrize("firmware", FEEDS, ids=lambda firmware: firmware.__name__)
def test_one_command_gives_the_right_inputs_and_labels(device, firmware):
    start(device, firmware)
    inputs = FEEDS[firmware][2]
    assert (device.inputs, device.problems) == ({*inputs}, {})
    assert device.count_wrong_labels(inputs[0]) == 0
    assert device.table.rows >= 58
    assert len(device.served) >= 30
    assert "room1" not in str([*device.table.columns])


def test_an_input_that_has_not_varied_is_marked_and_can_be_dropped(device):
    start(device, feeds.esphome)
    assert "not varied yet: light (" in device.collect()
    co2 = [*device.table.column("co2")]
    assert "without the values of 'light'" in device.collect("--leave-out light")
    device.receive(publish(feeds.esphome, range(70, 75)))
    assert (device.inputs, [*device.table.column("co2")][:-5]) == ({"co2", "temperature"}, co2)
    assert "not varied" not in device.collect()


def test_the_owner_can_list_inputs_that_are_not_proposed(device):
    start(device, feeds.esphome, "--inputs co2,target=target_temperature,debug")
    samples = load_declaration(device.files.folder)
    assert ([*samples.inputs], device.problems) == (["co2", "target", "debug"], {})
    assert "debug" not in samples.trigger


def crowded(now):
    yield from feeds.zigbee2mqtt(now)
    for n in range(12 * (now.step >= 0)):
        yield f"zigbee2mqtt/secret{n}", {"temperature": now.heat + n, "pressure": 1000 + n}


def test_the_owner_chooses_among_many_candidates_whose_names_stay_on_the_device(device):
    """TABLE-060."""
    device.collect("'zigbee2mqtt/#' --label occupancy")
    problem = device.receive(publish(crowded, range(-1, 40))).problems["inputs_unchosen"]
    assert "secret3.pressure" in problem.text
    assert problem.fix in device.collect()
    broker = next(device.state.root.rglob("local-broker.toml"))
    faults = find_input_faults(device.files.folder.parent, broker, MountRules(), None)
    assert [(fault.code, fault.inputs) for fault in faults] == [("inputs_unchosen", ())]
    command = re.search("`(.*)`", problem.fix)[1]
    device.run(command.replace("NAME,NAME", "co2,temperature"))
    text = device.receive().problems["collection_stalled"].text
    device.collect("--inputs co2," + re.search("as in --inputs (.*)", text)[1])
    device.receive()
    assert (device.inputs, device.problems) == ({"co2", "temperature"}, {})
    assert (device.table.rows, device.count_wrong_labels("co2")) == (40, 0)


def test_a_label_that_two_sensors_report_must_be_chosen(device):
    def two_sensors(now):
        yield "zigbee2mqtt/hall", {"occupancy": not now.busy, "battery": 90}
        yield from feeds.zigbee2mqtt(now)

    device.collect("'zigbee2mqtt/#' --label occupancy")
    device.receive(publish(two_sensors, range(40)))
    assert "room1_motion.occupancy'; choose one" in device.problems["collection_stalled"].text
    device.collect("--label zigbee2mqtt/room1_motion.occupancy")
    device.receive()
    assert (device.table.label, device.count_wrong_labels("co2")) == ("occupancy", 0)
    assert device.inputs == {"co2", "temperature", "humidity"}


def test_a_released_free_text_input_is_a_problem_until_it_is_dropped(device):
    inputs = {"co2": {"topic": "room1/sensor/co2/state"}}
    inputs["debug"] = {"topic": "room1/debug", "type": "words"}
    label = {"name": "busy", "topic": "room1/binary_sensor/occupied/state", "applies_to": "next"}
    device.declare(inputs=inputs, trigger="room1/debug", label=label)
    rows = device.receive(publish(feeds.esphome, range(30))).table.rows
    device.run(re.search("`(.*?)`", device.problems["free_text_input"].fix)[1])
    device.receive(publish(feeds.esphome, range(30, 40)))
    assert (device.inputs, device.table.rows, device.problems) == ({"co2"}, rows + 10, {})
    assert not any(b"sensor:093" in file.read_bytes() for file in device.files.folder.iterdir())


def test_a_released_label_that_reports_only_changes_is_a_problem_with_a_fix(device):
    def radar(now):
        yield from [("radar", {"presence": now.busy, "last_seen": now.utc})] * now.has_changed
        yield "air", {"co2": now.co2, "last_seen": now.utc}

    label = {"name": "busy", "topic": "radar", "path": "presence", "time": "last_seen"}
    inputs = {"co2": {"topic": "air", "path": "co2"}}
    device.declare(inputs=inputs, trigger="air", time="last_seen", label=label)
    fix = device.receive(publish(radar, range(368))).problems["labels_missing"].fix
    old, *new = re.search(r'replace "(\w+)" with (.*) and (.*?) in the label', fix).groups()
    with device.editing() as samples:
        del samples["label"][old]
        samples["label"] |= json.loads("{" + ",".join(new) + "}")
    rows = device.table.rows
    device.receive(publish(radar, range(368, 440)))
    assert (device.table.rows - rows, device.count_wrong_labels("co2")) == (72, 0)
    assert device.problems == {}


def test_a_long_wait_for_the_first_label_is_no_problem(device):
    def night(now):
        yield from [("radar", {"presence": True, "linkquality": 9})] * (now.step == 70)
        yield "air", {"co2": now.co2}

    device.collect("'#' --label presence")
    device.receive(publish(night, range(75)))
    assert (load_declaration(device.files.folder).trigger, device.problems) == ("air", {})


# Time zones


@pytest.mark.parametrize(
    ("office", "zone"),
    [
        ({"start": datetime(2027, 11, 7, 4, tzinfo=UTC).timestamp()}, "America/Denver"),
        ({"start": datetime(2027, 3, 14, 5, tzinfo=UTC).timestamp()}, "America/Denver"),
        ({"zone": timezone(timedelta(hours=5, minutes=30))}, "+05:30"),
        ({"zone": UTC}, "UTC"),
        ({"is_replay": True}, "America/Denver"),
        ({"is_replay": True, "zone": UTC}, "UTC"),
    ],
    ids=["repeated hour", "skipped hour", "another zone", "UTC", "replay", "replay in UTC"],
)
def test_the_proposed_zone_gives_every_reading_its_label(device, office, zone):
    start(device, feeds.tasmota, steps=range(90), **office)
    assert (load_declaration(device.files.folder).zone, device.problems) == (zone, {})
    assert (device.table.rows, device.count_wrong_labels(TASMOTA[0])) == (78, 0)


def two_zones(now):
    """The plug has Tasmota's default zone, which is an hour ahead of UTC."""
    plug = dict(feeds.tasmota(now._replace(zone=timezone(timedelta(hours=1)))))
    for topic, value in feeds.tasmota(now):
        yield topic, plug[topic] if "plug" in topic else value


def test_each_sensor_can_have_its_own_zone(device):
    device.collect("'tele/#' --label occupied")
    device.receive(publish(two_zones, range(60)))
    assert (device.count_wrong_labels("ENERGY.Power"), device.problems) == (0, {})
    assert device.count_wrong_labels(TASMOTA[0]) == 0


@pytest.mark.parametrize(
    ("firmware", "hours", "keys"),
    [(feeds.tasmota, -7, {}), (feeds.tasmota, 2, {}), (two_zones, -7, {"zone": "America/Denver"})],
)
def test_clocks_that_disagree_name_the_key_to_add(device, firmware, hours, keys):
    inputs = {"power": {"topic": "tele/room1_plug/SENSOR", "path": "ENERGY.Power"}}
    if keys:
        inputs["co2"] = {"topic": "tele/room1_air/SENSOR", "path": TASMOTA[0]}
    label = {"name": "busy", "topic": "tele/camera/RESULT", "path": "occupied", "time": "Time"}
    trigger, zone = "tele/room1_plug/SENSOR", timezone(timedelta(hours=hours))
    device.declare(inputs=inputs, trigger=trigger, time="Time", label=label, **keys)
    fix = device.receive(publish(firmware, range(20), zone=zone)).problems["clocks_disagree"].fix
    with closing(Inbox.open(device.files.inbox)) as inbox:
        wrong = inbox.counts()["pending"]
    with device.editing() as samples:
        samples.update(json.loads("{" + re.search("Set (.*) under", fix)[1] + "}"))
    device.receive(publish(firmware, range(20, 70), zone=zone))
    assert (device.count_wrong_labels("power", start=wrong), device.problems) == (0, {})


def prompt_labels(zone):
    """Return a feed whose labels follow their readings at once, with times in `zone`."""

    def feed(now):
        yield "air", {"co2": now.co2, "Time": now.local}
        yield "busy", {"value": now.busy, "Time": now._replace(zone=zone).local}

    return feed


def test_local_times_of_labels_disagree_with_the_arrival_of_readings(device):
    label = {"name": "busy", "topic": "busy", "path": "value", "time": "Time"}
    device.declare(inputs={"co2": {"topic": "air", "path": "co2"}}, trigger="air", label=label)
    device.receive(publish(prompt_labels(feeds.DENVER), range(9)))
    assert 'Set "zone": "America/Denver"' in device.problems["clocks_disagree"].fix


def test_labels_that_are_either_late_or_in_utc_get_a_hint(device):
    feed, zone = prompt_labels(UTC), timezone(timedelta(hours=1))
    device.collect("'#' --label busy")
    rows = device.receive(publish(feed, range(50), zone=zone)).table.rows
    with device.editing() as samples:
        samples.update(
            json.loads("{" + re.search("at once, add (.*) to", device.collect())[1] + "}")
        )
    device.receive(publish(feed, range(50, 80), zone=zone))
    assert (device.count_wrong_labels("co2", start=rows), device.problems) == (0, {})


def test_a_label_from_the_future_shows_a_wrong_zone_in_a_replay(device):
    start(device, feeds.tasmota, zone=timezone(timedelta(hours=-10)), is_replay=True)
    assert "clocks_disagree" in device.problems


# One declaration for a fleet

FLEET = {
    "inputs": {name: {"topic": "zigbee2mqtt/*", "path": name} for name in ("co2", "temperature")},
    "trigger": "zigbee2mqtt/*",
    "label": {"name": "y", "topic": "zigbee2mqtt/*", "path": "occupancy", "applies_to": "next"},
}


@pytest.mark.parametrize("name", ["room2", "0x00158d0001a2b3c4"])
def test_one_declaration_with_wildcards_fits_each_device(device, name):
    with device.editing() as samples:
        samples.update(FLEET)
    device.collect()
    device.receive(publish(feeds.zigbee2mqtt, range(-1, 40), name=name))
    assert (device.table.rows, device.count_wrong_labels("co2"), device.problems) == (40, 0, {})
    assert "40 stored, 0 pending, 0 rejected" in device.collect()


@pytest.mark.parametrize("wildcard", ["*", "+"])
def test_a_wildcard_that_matches_two_sensors_is_a_problem_until_one_is_named(device, wildcard):
    def with_cellar(now):
        for topic, value in feeds.zigbee2mqtt(now):
            yield topic, value
            yield from [("zigbee2mqtt/cellar", {"temperature": 5})] * topic.endswith("wall")

    device.declare(**json.loads(json.dumps(FLEET).replace("*", wildcard)))
    problem = device.receive(publish(with_cellar, range(40))).problems["sensors_ambiguous"]
    assert "'zigbee2mqtt/cellar'" in problem.text
    assert (5 in device.table.column("temperature")) == (wildcard == "+")
    with device.editing() as samples:
        samples["inputs"]["temperature"]["topic"] = "zigbee2mqtt/*_wall"
    assert device.receive(publish(with_cellar, range(40, 45))).problems == {}


def test_renaming_and_dropping_keep_stored_and_waiting_rows(device):
    start(device, feeds.tasmota)
    co2 = [*device.table.column(TASMOTA[0])]
    for _ in range(2):
        device.collect("--inputs co2=CarbonDioxide,power")
        # The collector crashes after it has changed the table.
        with patch.object(SampleFeed, "follow"), closing(Inbox.open(device.files.inbox)) as inbox:
            Intake(device.files.folder, device.files.read_declaration(), inbox, 0)
    device.receive(publish(feeds.tasmota, range(70, 90)))
    assert (device.inputs, device.table.rows) == ({"co2", "power"}, 78)
    assert [*device.table.column("co2")][: len(co2)] == co2
    assert device.count_wrong_labels("co2") == device.count_wrong_labels("power") == 0


def test_the_advice_for_other_input_names_keeps_the_rows_and_the_other_inputs(device):
    def summary(name):
        inputs = [{"name": name, "kind": "number", "count": 9, "sum": 9.0, "squares": 99.0}]
        return {"inputs": inputs, "output": {"name": "y", "kind": "classes", "classes": ["a", "b"]}}

    tables = {"a": summary("co2"), "b": summary("co2"), "c": summary(TASMOTA[0])}
    command = re.search("`(.*)`", reconcile_tables(tables, ()).left_out["c"])[1]
    rows = start(device, feeds.tasmota).table.rows
    command = command.replace("NEW_NAME=OLD_NAME,...", f"co2={TASMOTA[0]}")
    device.run(command.replace("NAME", "office"))
    assert (device.receive().inputs, device.table.rows) == ({"co2", *TASMOTA[1:]}, rows)


def test_renaming_the_input_to_forecast_renames_its_derived_columns(device):
    device.collect("'v3/#' --forecast co2 --window 3")
    rows = device.receive(publish(feeds.things_stack, range(50))).table.rows
    device.collect("--forecast air --inputs air=co2 --leave-out temperature --leave-out occupied")
    device.receive(publish(feeds.things_stack, range(50, 60)))
    assert [*device.table.columns] == ["air", "air:change@-1", "air:change@-2", "air:change@+1"]
    assert device.table.rows == rows + 7


# Changing a collection


def test_options_apply_without_the_topic_and_a_stopped_collection_resumes(device):
    start(device, feeds.tasmota, "--max-rows 500")
    device.collect("--interval 5")
    command = re.search("to collect again, run `(.*)`", device.collect("--stop"))[1]
    assert "not collecting" in device.collect()
    device.run(command)
    options = device.files.read_declaration()
    assert options == CollectionDeclaration(
        session=options.session, topic="tele/#", interval_s=5, max_rows=500
    )
    assert SampleStatus.read(device.files).declaration == load_declaration(device.files.folder)


def test_the_status_prints_the_command_that_lets_a_served_model_read_the_samples(device):
    command = re.search("to allow that: (.*)", start(device, feeds.tasmota).collect())[1]
    shown = device.run(command)
    assert "read: tele/#, office/readings\npublish: office/predictions" in shown
    assert "logs, counts and errors" in shown
    assert "to allow that" not in device.collect()


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--inputs co2,temperature=wall.temperature", "rename or drop that input first"),
        ("--leave-out temperature", "list the inputs to keep"),
    ],
)
def test_an_ambiguous_change_deletes_no_column(device, options, advice):
    inputs = {"co2": {"topic": "air", "path": "co2"}}
    inputs["temperature"] = {"topic": "air", "path": "temperature"}
    inputs["wall.temperature"] = {"topic": "wall", "path": "temperature"}

    def feed(now):
        yield "wall", {"temperature": now.heat - 1}
        yield "air", {"co2": now.co2, "temperature": now.heat}

    device.declare(inputs=inputs, trigger="air").receive(publish(feed, range(40)))
    with pytest.raises(AssertionError, match=advice):
        device.collect(options)
    with device.editing() as samples:
        samples["inputs"]["temperature"] = samples["inputs"].pop("wall.temperature")
    assert (device.receive().inputs, [*device.problems]) == ({*inputs}, ["declaration_refused"])


def test_a_wildcard_keeps_its_sensor_through_an_edit_and_an_outage(device):
    def cellar_first(now):
        yield from [("zigbee2mqtt/cellar", {"temperature": 5})] * (now.step > 3)
        yield from feeds.zigbee2mqtt(now)

    device.declare(**FLEET).receive(publish(cellar_first, range(40)))
    device.collect("--range co2=0:9000")
    device.receive(publish(cellar_first, [*range(40, 50), *range(900, 920)]))
    assert 5 not in device.table.column("temperature")
    assert "sensors_ambiguous" in device.problems


def test_prompt_labels_in_utc_stay_in_utc_beside_readings_with_a_zone(device, monkeypatch):
    def feed(now):
        yield "air", {"co2": now.co2, "Time": now.utc}
        yield "busy", {"value": now.busy, "Time": now._replace(zone=UTC).local}

    monkeypatch.setenv("TZ", "Europe/Berlin")
    device.collect("'#' --label busy")
    assert device.receive(publish(feed, range(60))).count_wrong_labels("co2") == 0


def test_an_event_with_a_time_is_not_held_as_a_state(device):
    def feed(now):
        yield "air", {"co2": now.co2, "Time": now.utc}
        yield from [("alarm", {"fault": True, "Time": now.utc})] * (now.step in (5, 50))

    device.collect("'#' --label fault")
    label = load_declaration(device.receive(publish(feed, range(60))).files.folder).label
    assert (label.time, label.applies_to) == ("Time", "last")


def test_a_label_that_is_much_faster_than_the_readings_gets_a_proposal(device):
    def feed(now):
        yield from [("camera", {"busy": now.busy})] * 120
        yield "air", {"co2": now.co2}

    device.collect("'#' --label busy")
    assert device.receive(publish(feed, range(45))).count_wrong_labels("co2") == 0


def test_labels_by_the_devices_clock_fit_a_sensor_in_its_factory_zone(device):
    feed, factory = prompt_labels(feeds.DENVER), timezone(timedelta(hours=1))
    device.collect("'#' --label busy")
    device.receive(publish(feed, range(60), zone=factory))
    assert (device.count_wrong_labels("co2"), device.problems) == (0, {})


def test_fields_that_change_only_with_the_label_are_no_inputs(device):
    def feed(now):
        door = {"open": now.busy, "open_times": now.step // 2, "lux": 5 + 90 * now.busy}
        yield from [("door", door)] * now.has_changed
        yield "air", {"co2": now.co2}

    device.collect("'#' --label open")
    assert device.receive(publish(feed, range(70))).inputs == {"co2"}


def test_topics_that_report_only_with_the_label_are_no_inputs(device):
    def feed(now):
        door = {"state": "open" if now.busy else "close", "lux": 5 + now.step, "tilt": 0}
        yield from [(f"door/sensor/{key}", value) for key, value in door.items()] * now.has_changed
        yield "meter/power", now.co2

    device.collect("'#' --label sensor/state")
    assert device.receive(publish(feed, range(70))).inputs == {"power"}


def test_slow_sensors_beside_the_label_are_inputs(device):
    """They have reported as often as the label, but at another time."""

    def feed(now):
        yield "room/co2", now.co2
        yield from [("room/temperature", 21.5), ("room/humidity", 40.5)] * (now.step == 3)
        if now.step == 20 or now.step > 45:
            yield "room/state", "busy" if now.busy else "free"

    device.collect("'#' --label room/state")
    assert device.receive(publish(feed, range(99))).inputs == {"co2", "temperature", "humidity"}
