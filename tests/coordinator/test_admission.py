"""A device with a privacy budget gets its task only once the coordinator has accepted the round."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.manager.core.bindings.model import InvalidBindingsError

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE
from tests.manager.world import IMAGE, bindings_of, make_world, starts

BINDING = (Path(__file__).parents[2] / "workloads/federated-learning.toml").read_text()
BUDGETS = {"train": {"epsilon": 3.0, "delta": 1e-5}}
START = "fl/rounds/start"


class _Site:
    """The cores of a manager and a coordinator, with one device that has a budget."""

    def __init__(self, binding=BINDING):
        self.manager = make_world(binding)
        self.manager.presence("private", budgets=BUDGETS)
        self.manager.presence("open")
        self.coordinator = Fleet(launches=False).connect_and_sync("private", "open")

    def start(self, topic=START, **fields):
        request = {
            "round_id": "r",
            "model_uri": BASE,
            "task_wasm_image": IMAGE,
            "participants": ["private", "open"],
            "k_of_n": 2,
            **fields,
        }
        self.manager.receive(topic, request)
        return Publish(topic, json.dumps(request).encode())

    def deliver(self, *messages):
        """Deliver messages to the coordinator, and return its effects."""
        decode, now = MessageDecoder(Mock()), self.coordinator.now
        events = [decode(ReceivedMessage(sent.topic, sent.payload), now) for sent in messages]
        return [effect for event in events for effect in self.coordinator.handle(event)]

    def task_states(self):
        return [sent for sent in self.manager.take("/state") if sent.topic.startswith("tasks/r:")]

    def reply(self, effects):
        for effect in effects:
            if isinstance(effect, Publish) and effect.topic.startswith("tasks/"):
                self.manager.receive(effect.topic, effect.payload)


@pytest.mark.parametrize(
    ("topic", "mistake"),
    [
        (START, {"strategy": "fedavgg"}),
        (START, {"k_of_n": 3}),
        (START, {"participants": ["private", "open", "typo"]}),
        (START, {"model_uri": "fl/models/global_model_v9"}),
        ("fl/rounds/evaluate", {"k_of_n": 3}),
    ],
)
def test_rejected_round_never_reaches_a_device_with_a_budget(topic, mistake):
    """BIND-027."""
    site = _Site()
    site.reply(site.deliver(site.start(topic, **mistake), *site.task_states()))
    site.reply(site.coordinator.advance_time(11))
    assert starts(site.manager) == [("open", 1)]
    assert site.manager.state("r:private")["state"] == "cancelled"


@pytest.mark.parametrize("step", [1, -1], ids=["request first", "task states first"])
def test_accepted_round_starts_on_a_device_with_a_budget(step):
    site = _Site()
    messages = [site.start(), *site.task_states()]
    assert starts(site.manager) == [("open", 1)]
    site.reply(2 * site.deliver(*messages[::step]))
    assert starts(site.manager) == [("private", 1)]


def test_confirmation_lost_in_a_manager_restart_is_repeated():
    site = _Site()
    site.deliver(site.start(), *site.task_states())
    site.manager.restart()
    site.manager.connect()
    site.manager.presence("private", budgets=BUDGETS)
    assert ("private", 1) not in starts(site.manager)
    site.reply(site.coordinator.advance_time(3))
    assert starts(site.manager) == [("private", 1)]


def test_device_that_returns_with_a_budget_is_confirmed():
    site = _Site()
    site.manager.presence("private", "offline")
    site.reply(site.deliver(site.start(), *site.task_states()))
    site.manager.presence("private", budgets=BUDGETS)
    assert starts(site.manager) == [("open", 1)]
    site.reply(site.deliver(*site.task_states()))
    assert starts(site.manager) == [("private", 1)]


def test_unconfirmed_task_expires_at_its_deadline():
    site = _Site()
    site.start(timeout_s=20)
    site.manager.wait(20)
    state = site.manager.state("r:private")
    assert (state["state"], "confirm" in state["message"]) == ("expired", True)


def test_binding_without_confirmation_launches_immediately():
    site = _Site(BINDING.replace("confirm_charges = true", ""))
    site.start()
    assert starts(site.manager) == [("private", 1), ("open", 1)]


@pytest.mark.parametrize(
    ("old", "new"), [("charges = true", 'charges = "no"'), ('\nproplet = "{each}"', "")]
)
def test_confirmation_needs_a_boolean_and_a_pinned_task(old, new):
    with pytest.raises(InvalidBindingsError, match="confirm_charges"):
        bindings_of(BINDING.replace(old, new))
