"""Proof 5: replace bytes that no binding names by any others; the manager does the same to them."""

import json
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken, Handler, PublishCallback
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.forwarder import Forwarder
from roost.manager.bindings import load
from roost.manager.core.bindings.model import LaunchRule, Node, TemplateObject, TemplateScalar

from tests.support.hypothesis_settings import examples

from ..manager.world import World, make_world  # noqa: TID252 - the tests are no package

TOKEN = AckToken(generation=1, mid=9, qos=1)
PROPLETS = ("proplet-1", "proplet-2", "proplet-3")  # A secure sum needs three.
WORKLOADS = Path(__file__).parents[2] / "workloads"
FILES = [path.read_text() for path in sorted(WORKLOADS.glob("*.toml"))]
RULES = load(WORKLOADS).launches
TOPICS = [rule.topic for rule in RULES]
LEAVES = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text()
VALUES = st.recursive(
    LEAVES.filter(lambda value: value not in (float("inf"), float("-inf"))),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=4),
    max_leaves=12,
)
# Names that a manager which knew more than its bindings would look for.
TEMPTING = st.sampled_from(
    ["v", "k", "k_of_n", "min_updates", "on_timeout", "num_samples", "metrics", "update", "w", "b",
     "round_id", "model_uri", "hyperparams", "participants", "task_id", "proplet", "selector",
     "env", "args", "inputs", "outputs", "mounts", "limits", "deadline_s", "priority", "type"]
)  # fmt: skip
USER = st.lists(st.tuples(st.text("ab-", min_size=1), st.text("xy")), max_size=3)


def fields_of(rule: LaunchRule) -> set[str]:
    """Return the outermost names of the fields that a rule names."""
    names = {*rule.key.fields, *([rule.for_each] if rule.for_each else [])}
    names |= {name for name, _ in rule.defaults}
    pending: list[Node] = [rule.task]
    while pending:
        node = pending.pop()
        if isinstance(node, TemplateScalar):
            names |= set(node.template.fields)
        elif isinstance(node, TemplateObject):
            pending += [item for _, item in node.items]
        else:
            pending += node.items
    return {name.split(".")[0] for name in names}


def message_of(rule: LaunchRule) -> dict[str, Any]:
    """Return a message that launches tasks by this rule."""
    message: dict[str, Any] = dict.fromkeys(fields_of(rule), "7")
    for name in message:
        if "image" in name:
            message[name] = f"oci://registry.test/guest@sha256:{0:064x}"
        elif name in ("query_blob", "continues"):
            message[name] = ""
        elif name == "on_demand":
            message[name] = True
        elif name == "thresholds":
            message[name] = {"min_count": 5, "ranges": [{"rule": "require", "start": 0}]}
    if "query_blob" in message:
        message["masked"] = True
    if rule.for_each:
        message[rule.for_each] = list(PROPLETS)
    return message


def launched(topic: str, message: dict[str, Any]) -> tuple[str, list[tuple[str, bytes]]]:
    """Return the digest of a message, and what the manager published because of it."""
    world: World = make_world(*FILES)
    for proplet in PROPLETS:
        world.presence(proplet, runtimes=["wasm", "sums", "sums-int32", "consents"])
    payload = json.dumps(message).encode()
    world.receive(topic, payload)
    return sha256(payload).hexdigest(), [(each.topic, each.payload) for each in world.take()]


def _without_ignored_fields(published: list[tuple[str, bytes]]) -> list[tuple[str, Any]]:
    messages = [(topic, json.loads(body)) for topic, body in published]
    for _, message in messages:
        message.get("launch", {}).pop("ignored_fields", None)
    return messages


def test_every_shipped_rule_launches_a_task() -> None:
    """Otherwise the next test would only compare rejections."""
    assert len(TOPICS) >= 4
    for rule in RULES:
        _, published = launched(rule.topic, message_of(rule))
        assert any(topic.endswith("/start") for topic, _ in published)
        assert not any(topic == "workloads/state" for topic, _ in published)


@pytest.mark.parametrize("rule", RULES, ids=TOPICS)
@examples(20)
@given(data=st.data())
def test_unbound_fields_do_not_affect_launched_tasks(rule: LaunchRule, data: st.DataObject) -> None:
    """Only the message's digest and its list of ignored fields may differ."""
    named = message_of(rule)
    names = (TEMPTING | st.text(min_size=1)).filter(lambda name: name not in named)
    others = st.dictionaries(names, VALUES)
    plain_digest, plain = launched(rule.topic, named)
    digest, published = launched(rule.topic, {**data.draw(others), **named})
    told = [
        (topic, body.replace(digest.encode(), plain_digest.encode())) for topic, body in published
    ]
    assert _without_ignored_fields(told) == _without_ignored_fields(plain)


@examples(20)
@given(value=VALUES, other=VALUES)
def test_bound_field_is_passed_to_the_guest_uninterpreted(value: Any, other: Any) -> None:
    (rule,) = [rule for rule in RULES if rule.topic == "fl/rounds/start"]
    starts = []
    for each in (value, other):
        _, published = launched(rule.topic, {**message_of(rule), "hyperparams": each})
        bodies = [json.loads(body) for topic, body in published if topic.endswith("/start")]
        for body in bodies:
            text = body["task"]["env"].pop("HYPERPARAMS")
            assert (text == each) if isinstance(each, str) else (json.loads(text) == each)
        starts.append(bodies)
    assert starts[0] == starts[1]
    assert len(starts[0]) == len(PROPLETS)


class Connection:
    """Stands for a session: notes what is published and acknowledged."""

    def __init__(self) -> None:
        self.published: list[Publish] = []
        self.answers: list[PublishCallback] = []
        self.acknowledged: list[AckToken] = []

    def subscribe(self, _filters: list[str], handler: Handler, *, retained: bool) -> None:
        """Keep who takes the messages."""
        assert not retained
        self.take = handler

    def wait_subscribed(self, _timeout_s: float) -> bool:
        """It is."""
        return True

    def too_large(self, _message: Publish) -> None:
        """Nothing is."""

    def publish(self, message: Publish, done: PublishCallback) -> None:
        """Note it."""
        self.published.append(message)
        self.answers.append(done)

    def ack(self, token: AckToken) -> None:
        """Note it."""
        self.acknowledged.append(token)


def forwarded(topic: str, payload: bytes, user: list[tuple[str, str]]) -> Connection:
    """Let the forwarder, with the shipped rules, forward a message."""
    connection: Any = Connection()
    forwarder = Forwarder(connection, _nothing_drops)
    forwarder.apply((rule.source, rule.to) for rule in load(WORKLOADS).forwards)
    connection.take(ReceivedMessage(topic, payload, properties=tuple(user)), TOKEN)
    assert connection.acknowledged == [], "not before the broker has the onward copy"
    connection.answers[0](None)
    found: Connection = connection
    return found


def _nothing_drops(name: str, why: str) -> None:
    raise AssertionError(f"{name}: {why}")


@examples(60)
@given(payload=st.binary(), other=st.binary(), user=USER)
def test_forwarding_is_verbatim_and_independent_of_the_payload(
    payload: bytes, other: bytes, user: list[tuple[str, str]]
) -> None:
    """FWD-001, FWD-003, FWD-004."""
    one, two = (forwarded("fl/rounds/r1/updates/p1", each, user) for each in (payload, other))
    assert one.acknowledged == two.acknowledged == [TOKEN]
    ((first,), (second,)) = one.published, two.published
    assert (first.payload, second.payload) == (payload, other)
    assert first == replace(second, payload=payload)
    assert first.topic == "fml/updates"
