"""Bindings for messages as sensors send them: topic wildcards, whole payloads and no ids."""

import json

import pytest
from roost.chassis.audit import AuditEntry
from roost.chassis.received_message import ReceivedMessage, resolve_requester
from roost.manager.adapters.audit import audit
from roost.manager.adapters.message_decoding import decode
from roost.manager.core.bindings.message_variables import text_to_id
from roost.manager.core.bindings.model import InvalidBindingsError
from roost.manager.core.bindings.topics import topics_of
from roost.manager.core.handlers.numbered_launches import RECEIPT_LIFETIME_S, SWEEP_EVERY_S

from tests.manager.world import IMAGE, bindings_of, make_world

TOPIC, READING = "tele/plug_1/SENSOR", b'{"Time": "2027-01-04T16:20:38", "ENERGY": {"Power": 48}}'
EVERY_MESSAGE_RULE = 'key = "power-{$1}"\nevery_message = true'
EXPIRY_S = RECEIPT_LIFETIME_S + SWEEP_EVERY_S


def binding(rule=EVERY_MESSAGE_RULE, task="", topic="tele/+/SENSOR", image=IMAGE):
    return f'[[launch]]\ntopic = "{topic}"\n{rule}\n[launch.task]\nimage = "{image}"\n{task}\n'


def output(topic):
    return f'outputs = [{{ file = "out", topic = "{topic}" }}]\n'


def requests(world):
    return [task.request for task in world.all("task").values()]


def launch_count(world):
    return len(world.logged_reasons("launch.accepted"))


def last_refusal(world):
    world.wait(1)
    return world.workloads_state()["last_refusal"]


@pytest.mark.parametrize(
    ("topic", "first", "rest"),
    [("z/Küche 1/a/b", "Küche 1", "a/b"), ("z/台所", "台所", ""), ("z//", "", "")],
)
def test_variables_hold_the_topic_and_the_payload_unchanged(topic, first, rest):
    """Wildcard levels, the topic and the payload reach the task verbatim.

    A payload field cannot override a variable (BIND-050, BIND-051, BIND-052).
    """
    env = 'env = { A = "{$1}", B = "{$2}", T = "{$topic}", P = "{$payload}", N = "{name|$1}" }'
    world, payload = make_world(binding(task=env, topic="z/+/#")), '{"$1": "forged",  "v": 1.50}'
    world.receive(topic, payload.encode())
    (request,) = requests(world)
    assert request.env == {"A": first, "B": rest, "T": topic, "P": payload, "N": first}
    assert request.task_id.startswith(f"power-{text_to_id(first)}:")


def test_names_that_are_not_ids_get_distinct_readable_ids():
    """Similar, non-ASCII and long names map to unique ids of at most 32 characters (BIND-052)."""
    names = ["Küche 1", "Kuche 1", "Kuche-1", "台所", "居間", "_a", "x" * 33, "x" * 34]
    ids = [text_to_id(name) for name in names]
    assert (len(set(ids)), max(map(len, ids))) == (len(names), 32)
    assert (ids[0][:8], ids[2]) == ("Kuche-1-", "Kuche-1")


def test_wildcard_of_an_attributed_topic_selects_the_device_and_conditions():
    """`{$1}` ignores the requester prefix and works in conditions too (BIND-050, BIND-052)."""
    rule = (
        EVERY_MESSAGE_RULE + '\nreject = [{ when = { "$1" = ["bridge"] }, reason = "no sensor" }]'
    )
    task = 'proplet = "{$1}"\ninputs = [{ name = "a", text = "", only_if = { "$1" = "plug_1" } }]'
    world = make_world(binding(rule, task))
    message = resolve_requester(ReceivedMessage(f"tasks/by/analyst/ada/{TOPIC}", b"ON"))
    world.handle(decode(message, world.at))
    world.receive("tele/other/SENSOR", b"ON")
    assert [(r.proplet, len(r.inputs)) for r in requests(world)] == [("plug_1", 1), ("other", 0)]
    world.receive("tele/bridge/SENSOR", b"ON")
    assert "no sensor" in last_refusal(world)
    world.receive("tele/a b/SENSOR", b"ON")
    assert "proplet" in last_refusal(world)


def test_payload_must_be_text_and_its_fields_are_not_checked():
    """`{$payload}` needs UTF-8, and its unused fields cause no warning (BIND-051)."""
    world = make_world(binding('key = "{$1}"', 'env.P = "{$payload}"'))
    world.receive(TOPIC, b"\xff")
    assert "byte 0 is not UTF-8, and {$payload}" in last_refusal(world)
    world = make_world(binding('key = "{$1}:{Time}"', 'env.P = "{$payload}"'))
    world.receive(TOPIC, READING)
    assert list(world.all("task")) == ["plug_1:2027-01-04T16:20:38"]
    assert world.logged_reasons("launch.field_ignored") == []


def test_equal_message_of_another_device_is_not_mistaken_for_a_repeat():
    """The same payload on another topic is rejected as a reused key, with a hint (BIND-052)."""
    world = make_world(binding('key = "{Time}"', output("power/{$1}")))
    for topic in (TOPIC, TOPIC, "tele/plug_2/SENSOR"):
        world.receive(topic, READING)
    assert "set every_message = true" in last_refusal(world)
    assert world.workloads_state()["refusals"] == {"launch_key_reused": 1}


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        (binding('key = "{id}"'), "set every_message = true"),
        (binding(task='env.D = "{device}"'), "{$1} for the topic's first wildcard"),
    ],
)
def test_missing_field_names_the_alternative(text, hint):
    world = make_world(text)
    world.receive(TOPIC, READING)
    assert hint in last_refusal(world)


FORWARD = '[[forward]]\nfrom = "power/+"\nto = "tele/all/SENSOR"'


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (binding(""), 'key = "NAME" and every_message = true'),
        (binding('key = "power"'), "set every_message = true"),
        (binding(task='env.A = "{+}"'), "{$1} for the topic's first wildcard"),
        (binding(task='env.A = "{$2}"'), "0.toml:7: 'tele/+/SENSOR' has no wildcard for {$2}"),
        (binding('key = "a b"\nevery_message = true'), "the key must be an id"),
        (binding(f"{EVERY_MESSAGE_RULE}\ntransient = true"), "transient needs messages with an id"),
        (binding(task='restart = "always"\nproplet = "p"'), "needs messages with an id"),
        (binding(task=output("{$topic}")), "and launch again"),
        (binding(task=output("power/{$1}")) + FORWARD, "and launch again"),
        (binding(task=output("out/{$1}/x"), topic="z/#"), "must come last"),
        (
            binding(f'{EVERY_MESSAGE_RULE}\nsensor = "{{$1}}"', topic="z/#"),
            "'sensor' must be a user's name",
        ),
        (
            binding(f'{EVERY_MESSAGE_RULE}\nsensor = "gateway"', image="{image}"),
            "write a fixed image",
        ),
        (binding(task=output("out/{$1}"), topic="z#"), "launch topic 'z#'"),
        (binding(task=output("{$topic}/x"), topic="z/#/y"), "launch topic 'z/#/y'"),
        (binding(topic="#"), "reserved for Roost"),
        (binding(topic="+/status/switch:0"), "overlaps 'ios/#', which is reserved for Roost"),
        (binding(topic="+/status/switch:0"), "start it with a literal level"),
        (binding(topic="tasks/x"), "'tasks/' is reserved for Roost; use another first level"),
        (binding(task='env.A = "{params.switch:0.apower}"'), "pass {$payload}"),
        (binding(task='env.A = "{aenergy.by_minute.0}"'), "must start with a letter or _"),
    ],
)
def test_invalid_rule_is_rejected_with_the_fix(text, problem):
    """A rule with an unusable key, variable or option fails to load.

    The error explains what to write instead (BIND-050, BIND-053, BIND-054, BIND-060).
    """
    with pytest.raises(InvalidBindingsError) as caught:
        bindings_of(text)
    assert problem in str(caught.value)


@pytest.mark.parametrize(
    ("topic", "task", "granted"),
    [
        ("a/+", output("out/{$1}"), "out/+"),
        ("a/+", output("out/{$1}") + 'proplet = "{$1}"', "out/%u"),
        ("a/+/b", output("{$topic}/out") + 'proplet = "{$1}"', "a/%u/b/out"),
        ("a/+/#", output("out/{$1}/x-{$2}"), "out/+/#"),
        ("a/#", output("out/{{proplet}}/{$topic}"), "out/%u/a/#"),
    ],
)
def test_acl_covers_output_topics_with_variables(topic, task, granted):
    """A variable becomes a wildcard, or `%u` if it also names the proplet (BIND-053)."""
    assert topics_of(bindings_of(binding(task=task, topic=topic))).outputs == (granted,)


@pytest.mark.parametrize(
    ("second", "launches"),
    [
        ({"packet_id": 7, "is_redelivery": True}, 1),
        ({"packet_id": 7}, 2),  # The id was reused, for example in a new session.
        ({"packet_id": 8, "is_redelivery": True}, 2),  # Its first copy was never committed.
        ({"packet_id": 7, "is_redelivery": True, "payload": b"{}"}, 2),
        ({"packet_id": 7, "is_redelivery": True, "topic": "tele/plug_2/SENSOR"}, 2),
        ({}, 2),
    ],
)
def test_only_the_redelivery_of_a_committed_message_is_dropped(second, launches):
    """A duplicate needs the same packet id, topic and payload, and the redelivery flag.

    Every other message launches a task, also after a restart (BIND-060, BIND-061).
    """
    world = make_world(binding())
    world.receive(TOPIC, READING, packet_id=7)
    world.restart()
    world.connect()
    world.receive(**{"topic": TOPIC, "payload": READING, **second})
    assert len(requests(world)) == launches


def test_clearing_a_retained_reading_launches_nothing():
    """An empty payload is neither a reading nor a rejected request (BIND-063)."""
    world = make_world(binding())
    world.receive(TOPIC, READING)
    world.receive(TOPIC, b"")
    assert (launch_count(world), world.logged_reasons("order.refused")) == (1, [])


def test_receipt_expires_only_after_an_uninterrupted_connection():
    """A redelivery after a long outage is still recognized as a duplicate (BIND-062)."""
    world = make_world(binding())
    world.receive(TOPIC, READING, packet_id=7)
    world.disconnect()
    world.wait(2 * EXPIRY_S)
    world.connect()
    world.wait(RECEIPT_LIFETIME_S - 1)
    world.receive(TOPIC, READING, packet_id=7, is_redelivery=True)
    assert launch_count(world) == 1
    world.wait(SWEEP_EVERY_S + 1)
    assert (world.all("receipt"), "receipts" in world.timers) == ({}, False)


def test_state_stops_growing_under_steady_readings():
    """Records, timers and retained topics stay constant, and other tasks remain (BIND-062)."""
    world, sizes = make_world(binding(task="deadline_s = 5")), []
    world.launch("other", deadline_s=5)
    for packet_id in range(1, 181):
        world.receive(TOPIC, READING, packet_id=packet_id)
        world.wait(20)
        if packet_id % 60 == 0:
            stored = sum(len(world.all(kind)) for kind in world.core.kinds)
            sizes.append((stored, len(world.timers), sum(map(bool, world.retained.values()))))
    assert (launch_count(world), len(set(sizes))) == (181, 1)
    assert (len(world.all("ended")), world.state("other")["task_id"]) == (11, "other")


def test_burst_of_tasks_that_end_in_one_event_is_stored():
    """Twelve readings' tasks that one cancellation ends are all recorded (BIND-062)."""
    world = make_world(binding(task='after = ["first"]'))
    world.launch("first")
    for _ in range(12):
        world.receive(TOPIC, READING)
    world.receive("tasks/first/cancel")
    assert len(world.all("ended")) == 13


@pytest.mark.parametrize(
    ("text", "prefix", "entries"),
    [
        (binding(), "", 0),
        (binding(), "tasks/by/analyst/ada/", 1),
        (binding(task='mounts = ["patients"]'), "", 1),
        (binding(image="{image}"), "", 1),
    ],
)
def test_audit_trail_omits_only_routine_readings(text, prefix, entries):
    """A reading is audited if it has a requester, mounts data or picks the image (BIND-064)."""
    world, payload = make_world(text), json.dumps({"image": IMAGE}).encode()
    message = resolve_requester(ReceivedMessage(prefix + TOPIC, payload))
    event = decode(message, world.at)
    records = audit(event, message, world.core.handle(event, world), world)
    subjects = [record.subject for record in records if isinstance(record, AuditEntry)]
    assert subjects == ["power-plug_1:1000000000"] * entries


@pytest.mark.parametrize(
    ("sensor", "granted", "user"),
    [("{$1}", "tele/%u/SENSOR", None), ("gateway", "tele/+/SENSOR", "gateway")],
)
def test_sensor_opens_its_own_level_or_the_whole_topic(sensor, granted, user):
    """`sensor` grants each device its own topic, or one named user the whole filter (BIND-054)."""
    bindings = bindings_of(binding(f'{EVERY_MESSAGE_RULE}\nsensor = "{sensor}"'))
    (launch,) = topics_of(bindings).sensor_launches
    assert (launch.granted, launch.user) == (granted, user)
