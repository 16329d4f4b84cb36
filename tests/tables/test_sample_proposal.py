"""Proposing a declaration from the first messages of common feeds (TABLE-054)."""

import json
from datetime import UTC, datetime

import pytest
from roost.tables import TableError
from roost.tables.collecting.assembler import Assembler, Message
from roost.tables.collecting.description import describe
from roost.tables.collecting.proposal import ProposalRequest, propose

T0 = 1_800_000_000


def shapes(n):
    """Return minute `n` as common firmware publishes it, each with its label and its inputs."""
    heat, co2, is_on, time = 20 + n % 7 / 4, 400 + n * n // 3, n % 5 == 0, T0 + 60 * n
    iso = datetime.fromtimestamp(time, UTC).isoformat()
    return {
        "tasmota": (
            {"Time": iso[:19], "SCD40": {"CO2": co2, "Temperature": heat}, "TempUnit": "C"}
            | {"Switch1": "ON" if is_on else "OFF", "ENERGY": {"Total": 5 + n * n / 100}},
            "Switch1",
            ["SCD40.CO2", "SCD40.Temperature"],
        ),
        "zigbee2mqtt": (
            {"battery": 100, "co2": co2, "last_seen": iso, "linkquality": 90 + n * 7 % 60}
            | {"occupancy": is_on, "lux": 0, "update": {"state": "idle", "latest_version": 30}}
            | {"update_available": False},
            "occupancy",
            ["co2", "lux"],
        ),
        "shelly": (
            {"src": "plus-1", "dst": "office", "method": "NotifyStatus"}
            | {"params": {"ts": time + 0.25, "t:0": {"id": 0, "tC": heat}, "in:0": {"on": is_on}}},
            "params.in:0.on",
            ["params.t:0.tC"],
        ),
        "things stack": (
            {"end_device_ids": {"device_id": "a"}, "correlation_ids": [f"gs:{n}"]}
            | {"received_at": f"{iso[:19]}.123456789Z", "f_port": 5, "f_cnt": n + n // 9}
            | {"frm_payload": f"AQ{n}", "rx_metadata": [{"rssi": -n % 30}]}
            | {"decoded_payload": {"co2": co2, "busy": int(is_on)}},
            "busy",
            ["decoded_payload.co2"],
        ),
        "unnamed": (
            {"a": 1000 * time, "b": 5 * n, "c": f"x{n}", "heat": str(heat), "busy": str(n % 2)},
            "busy",
            ["heat"],
        ),
    }


def message(topic, value, at=0, *, retained=False):
    text = value if isinstance(value, str) else json.dumps(value)
    return Message(topic, text.encode(), T0 + at, retained)


def assemble(declaration, messages):
    assembler = Assembler(declaration)
    return [sample for m in messages for sample in assembler.receive(m).complete]


@pytest.mark.parametrize("shape", shapes(0))
def test_times_counters_and_metadata_are_not_inputs(shape):
    messages = [message("office", shapes(n)[shape][0]) for n in range(30)]
    _, label, inputs = shapes(0)[shape]
    request = ProposalRequest("office", label)
    assert propose(messages[:-1], request) is None
    declaration, left_out = propose(messages, request)
    assert (declaration.label.predict, bool(declaration.time)) == ("classes", True)
    description = "\n".join(describe(declaration, left_out))
    assert "(a time)" in description
    assert len(assemble(declaration, messages)) == 30
    assert [*declaration.inputs] == inputs
    unlabeled = propose(messages, ProposalRequest("office", leave_out=[declaration.label.path]))
    assert [*unlabeled.declaration.inputs] == inputs


def rows(count=30, topic="p/labeled", **fields):
    """Return complete rows. A callable field receives the row's number."""
    fields = {"heat": lambda n: n % 7, "state": "ok"} | fields
    return [
        message(topic, {k: v(n) if callable(v) else v for k, v in fields.items()}, n)
        for n in range(count)
    ]


def test_other_topics_change_neither_the_columns_nor_the_filter_of_complete_rows():
    others = [message("p/status", "up", retained=True), message("p/readings", {"heat": 1})]
    request = ProposalRequest("p/#", "state", publish="p/readings", requests="p/readings")
    for extra in ([], others, [message("p/fan", "3")]):
        declaration, _ = propose([*extra, *rows()], request)
        assert ([*declaration.inputs], declaration.publish) == (["heat"], "")
        assert len(assemble(declaration, rows(1, "p/new"))) == 1


def test_requests_to_a_model_are_a_source_only_without_other_sensors():
    requests = [message("room/readings", {"co2": n % 9}, 60 * n) for n in range(40)]
    request = ProposalRequest("room/#", "busy", requests="room/readings")
    assert [*propose([*room(), *requests], request).declaration.inputs] == ["co2", "door", "heat"]
    labels = [message("room/busy", "ON", retained=True)]
    assert propose([*requests, *labels], request).declaration.trigger == "room/readings"


def test_complete_rows_keep_constant_counts_and_omit_arrays_and_empty_fields():
    fields = {"error_count": 0, "indoor": {"t": 1.5}, "outdoor": {"t": 2}, "alarm": None}
    messages = rows(**fields, accel=[1, 2], id=lambda n: n % 2)
    declaration, left_out = propose(messages, ProposalRequest("p/labeled", "indoor.t"))
    assert [*declaration.inputs] == ["heat", "state", "error_count", "outdoor.t"]
    assert left_out == {"alarm": "no value yet", "accel": "an array", "id": "an identifier"}


def test_only_short_arrays_of_a_series_are_inputs():
    messages = [message("r", {"xy": [n % 3, 1], "fft": [0] * 1001}) for n in range(30)]
    assert [*propose(messages, ProposalRequest("r")).declaration.inputs] == ["xy.0", "xy.1"]


def test_a_label_that_starts_late_is_found():
    messages = rows(500, state=lambda n: "ok" if n > 450 else None)
    assert (
        propose(messages, ProposalRequest("p/labeled", "state")).declaration.label.path == "state"
    )


def test_a_label_can_have_a_range():
    messages = rows(state=lambda n: 490.5 + n)
    request = ProposalRequest("p/labeled", "state", ranges={"state": (0, 500)})
    assert len(assemble(propose(messages, request).declaration, messages)) == 10


def room(minutes=40):
    """Yield one value per topic, starting in the middle of a round of messages."""
    yield message("room/door", "OFF")
    yield message("room/target", "21", retained=True)
    yield message("room/LWT", "Online", retained=True)
    for n in range(minutes):
        yield message("room/co2", str(400 + n % 9), 60 * n)
        yield message("room/busy", "ON" if n % 3 else "OFF", 60 * n + 20)
        yield message(
            "room/predictions", {"predicted busy": 1, "model": "fl/models/a_v1"}, 60 * n + 21
        )
        yield message("room/uptime", str(60 * n), 60 * n + 59)
        yield message("room/heat", "unavailable" if n == 3 else str(20 + n % 4), 60 * n + 59.5)


@pytest.mark.parametrize("label", ["busy", "room/busy"])
def test_one_value_per_topic_and_a_late_label(label):
    request = ProposalRequest("room/#", label, publish="room/readings")
    declaration, left_out = propose([*room()], request)
    assert (declaration.trigger, declaration.publish) == ("room/co2", "room/readings")
    assert left_out == {"LWT": "metadata", "target": "only retained", "uptime": "a counter"}
    samples = assemble(declaration, room())
    assert (len(samples), samples[-1].label) == (40, "OFF")
    assert samples[-1].values == {"co2": 403, "door": "OFF", "heat": 22}


def esphome():
    yield message("pump/status", "online", retained=True)
    for n in range(30):
        yield message("pump/sensor/flow/state", str(n % 7), n)
        yield message("pump/sensor/temperature/state", str(n % 5), n)
        yield message("pump/binary_sensor/fault/state", "ON" if n % 3 else "OFF", n)
        for slow in ("uptime", "daily_energy") * (n % 10 == 0):
            yield message(f"pump/sensor/{slow}/state", str(n), n)


@pytest.mark.parametrize("label", ["fault", "pump/binary_sensor/fault/state"])
def test_esphome_inputs_have_short_names_and_no_diagnostics(label):
    declaration, left_out = propose([*esphome()], ProposalRequest("pump/#", label))
    assert ([*declaration.inputs], declaration.label.name) == (["flow", "temperature"], "fault")
    assert left_out == {"status": "metadata", "uptime": "a counter", "daily_energy": "a counter"}


def test_shortened_names_stay_distinct():
    messages = [*esphome(), message("pump/switch/flow/state", "ON")]
    inputs = propose(messages, ProposalRequest("pump/#", "fault")).declaration.inputs
    assert [*inputs] == ["sensor/flow/state", "temperature", "switch/flow/state"]
    request = ProposalRequest("pump/sensor/flow/state")
    flow = [m for m in esphome() if m.topic == request.topic]
    assert [*propose(flow, request).declaration.inputs] == ["flow"]


def meter():
    yield message("pump/availability", {"state": "online"}, retained=True)
    for n in range(30):
        values = {"DS18B20": {"Temperature": 20.5 + n % 4}, "in": {"v": n % 2}, "out": {"v": 1}}
        yield message("pump/meter", values | {"mode": "ab"[n % 2], "Time": T0 + n})
        yield message("pump/condition", {"condition": "ok", "time": T0 + n - 20})


def test_the_labels_of_other_collections_are_not_inputs():
    names = ("condition", "mode", "Temperature", "absent", "")
    others = [("hall/#", "in.v"), *(("pump/#", name) for name in names)]
    declaration, _ = propose([*meter()], ProposalRequest("pump/#", other_labels=others))
    assert [*declaration.inputs] == ["DS18B20.Temperature", "in.v", "out.v"]
    assert declaration.time == "Time"
    request = ProposalRequest("room/#", forecast="co2", other_labels=[("room/#", "co2")])
    assert "co2" in propose([*room()], request).declaration.inputs


def test_a_forecast_accepts_a_unique_component_of_a_name():
    declaration, _ = propose([*meter()], ProposalRequest("pump/#", forecast="temperature"))
    assert declaration.label.input == "DS18B20.Temperature"
    released = ProposalRequest("pump/#", forecast="meter.DS18B20.Temperature")
    assert propose([*meter()], released).declaration == declaration
    with pytest.raises(TableError, match="--forecast names 'v'"):
        propose([*meter()], ProposalRequest("pump/#", forecast="v"))


def test_a_label_that_names_a_time_brings_no_input():
    messages = []
    for n in range(40):
        messages += [message(f"r/{t}", {"value": n % 7, "ts": T0 + 60 * n}) for t in "ab"]
        late = {"state": n % 2, "ts": T0 + 60 * (n - 5), "by": "ann"}
        messages += [message("r/notes", late)] * (n >= 5)
    declaration, _ = propose(messages, ProposalRequest("r/#", "state"))
    expected = [({"a": n % 7, "b": n % 7}, (n + 5) % 2) for n in range(35)]
    assert [(s.values, s.label) for s in assemble(declaration, messages)] == expected


def test_the_rows_of_several_machines_share_no_value():
    rows = [message(f"p/{n % 2}/row", {"a": n % 3, "b": 1, "y": n % 2}) for n in range(30)]
    declaration, _ = propose(rows, ProposalRequest("p/+/row", "y"))
    (*_, last) = assemble(declaration, [*rows, message("p/new/row", {"a": 2, "y": 0})])
    assert last.values == {"a": 2, "b": None}


@pytest.mark.parametrize(
    ("labels", "predict"),
    [
        ([27, 26, 28], "number"),
        ([0, 1, 2], "classes"),
        ([0, 200, 404], "classes"),
        ([0.5], "number"),
    ],
)
def test_integer_measurements_are_not_classes(labels, predict):
    rows = [message("r", {"a": n % 4, "y": labels[n % len(labels)]}) for n in range(30)]
    assert propose(rows, ProposalRequest("r", "y")).declaration.label.predict == predict


def test_series_need_no_label():
    forecast = propose([*room()], ProposalRequest("room/#", forecast="co2", horizon=5)).declaration
    assert (forecast.label_column, forecast.window) == (("co2:change@+5", "number"), 12)
    single = [message("r/co2", str(n % 9), 60 * n) for n in range(30)]
    anomalies = propose(single, ProposalRequest("r/co2")).declaration
    assert ([*anomalies.columns], anomalies.label) == (["co2"], None)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"label": "bussy"}, "check --label"),
        ({"label": "busy", "ranges": {"warmth": (0, 1)}}, "--range names 'warmth'"),
        ({"forecast": "warmth"}, "--forecast names 'warmth'"),
        ({"label": "busy", "leave_out": ["co2", "door", "room/heat"]}, "no message .* an input"),
    ],
)
def test_an_option_that_fits_no_message_is_reported(options, text):
    with pytest.raises(TableError, match=text):
        propose([*room()], ProposalRequest("room/#", **options))


@pytest.mark.parametrize("is_json", [True, False])
def test_a_number_beside_the_label_does_not_displace_other_sensors(is_json):
    air = [message("p/air", {"co2": n % 9} if is_json else n % 9, n) for n in range(30)]
    messages = [entry for pair in zip(air, rows(), strict=True) for entry in pair]
    declaration, _ = propose(messages, ProposalRequest("p/#", "state"))
    assert (declaration.topics, declaration.trigger) == (["p/air", "p/labeled"], "p/air")
