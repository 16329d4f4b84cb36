"""The manager launches a round only once an announced coordinator accepts it (BIND-028)."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.chassis.core import TimerFired
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import SUBSCRIPTIONS, MessageDecoder
from roost.coordinator.core.effects import FetchModel
from roost.manager.core.bindings.message_fields import fields_read_by
from roost.manager.core.handlers import held_launches
from roost.protocol.round.messages import EvaluationStart
from roost.wire.spelling import check_fields

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, version
from tests.manager.world import IMAGE, bindings_of, make_world

BINDING = (Path(__file__).parents[2] / "workloads/federated-learning.toml").read_text()
START, ANNOUNCEMENT = "fl/rounds/start", "workloads/consumers/coordinator"
REQUEST = {
    "round_id": "r",
    "model_uri": BASE,
    "task_wasm_image": IMAGE,
    "participants": ["a", "b"],
    "k_of_n": 2,
}


def request(**fields):
    return json.dumps(REQUEST | fields).encode()


class _Site:
    """The cores of a manager and a coordinator that exchange their messages."""

    def __init__(self, binding=BINDING, *, announced=True):
        self.manager, self.started = make_world(binding), []
        self.coordinator = Fleet(launches=False).connect_and_sync("a", "b", "c")
        self.connect_devices()
        if announced:
            self.relay(self.coordinator.connect())
            self.coordinator.advance_time(3)

    def connect_devices(self):
        for name in "abc":
            self.manager.presence(name)

    def deliver(self, topic, payload, **flags):
        """Deliver a message to the coordinator alone, and return its effects."""
        message = ReceivedMessage(topic, payload, **flags)
        event = MessageDecoder(Mock())(message, self.coordinator.now)
        return [] if event is None else self.coordinator.handle(event)

    def relay(self, effects=()):
        """Pass the coordinator's effects to the manager, and continue until both are idle."""
        for effect in effects:
            if isinstance(effect, Publish) and effect.topic.startswith(
                ("tasks/", "workloads/", START)
            ):
                self.manager.receive(effect.topic, effect.payload)
        for sent in self.manager.take():
            if sent.topic.endswith("/start"):
                self.started.append(sent.topic.split("/")[1])
            elif any(topic.match(sent.topic) is not None for topic in SUBSCRIPTIONS):
                self.relay(self.deliver(sent.topic, sent.payload))

    def publish(self, payload, topic=START, **flags):
        self.manager.receive(topic, payload)
        self.relay(self.deliver(topic, payload, **flags))

    def request_experiment(self, payload, **flags):
        """Deliver an experiment's request, and then the start of its first round, if any."""
        for effect in self.deliver("fl/experiments/start", payload, **flags):
            if isinstance(effect, Publish) and effect.topic == START:
                self.round_start = effect.payload
                self.publish(effect.payload)

    def publish_missing_model(self):
        self.coordinator.versions.append(version(1, "ab" * 32, "uploaded"))
        self.relay(self.coordinator.index())


@pytest.mark.parametrize("topic", [START, "fl/rounds/evaluate"])
@pytest.mark.parametrize(
    ("payload", "explanation"),
    [
        (request(updateType="sum"), "did you mean 'update_type'"),
        (request().replace(b"k_of_n", b"kOfN"), "did you mean 'k_of_n'"),
        (request(hyperparams={"dpSgd": {"count_noise": 1}}), "did you mean 'dp_sgd'"),
        (request(hyperparams={"dpsgd": {"sigma": 1}}), "did you mean 'dp_sgd'"),
        (request(hyperparams={"dp_sdg": {"noise": 1}}), "did you mean 'dp_sgd'"),
        (request(dp_sgd={"noise": 1}), "move it to 'hyperparams.dp_sgd'"),
        (request(update_type="Sum"), "'update_type': must be F32, F16, I8, sum or"),
        (request(k_of_n=3), "only 2 are invited"),
        (request(participants=["a", "typo"]), "unknown proplets: typo"),
        (request(model_uri="fl/models/global_model_v9"), "unknown model"),
        (request()[:-1] + b",}", "not JSON"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_rejected_round_reaches_no_device_and_leaves_its_id_free(topic, payload, explanation):
    """ROUND-004, COMPAT-005."""
    site = _Site()
    site.publish(payload, topic)
    site.relay(site.coordinator.advance_time(11))
    site.publish(payload, topic, is_redelivery=True)
    assert explanation in site.coordinator.outcome().message
    assert "new id" not in site.coordinator.outcome().message
    assert (site.started, site.manager.all("held")) == ([], {})
    site.publish(request(), topic)
    assert site.started == ["a", "b"]
    site.publish(request(k_of_n=1), topic)
    assert site.coordinator.state().refusals == {"round_reused": 1}


def test_rejected_round_runs_when_it_is_repeated_after_the_fix():
    """ROUND-004."""
    site, payload = _Site(), request(model_uri="fl/models/global_model_v1")
    site.publish(payload)
    site.relay(site.coordinator.advance_time(11))
    site.publish_missing_model()
    site.publish(payload, is_redelivery=True)
    assert (site.coordinator.outcome().reason, site.started) == ("unknown_model", [])
    for _ in range(2):
        site.publish(payload)
        assert (site.coordinator.state().state, site.started) == ("open", ["a", "b"])


def test_rejected_experiment_runs_when_it_is_repeated_after_the_fix():
    """EXP-065."""
    site = _Site()
    payload = request(experiment_id="e", rounds=1, model_uri="fl/models/global_model_v1")
    site.request_experiment(payload)
    site.relay(site.coordinator.advance_time(11))
    site.publish_missing_model()
    site.request_experiment(payload, is_redelivery=True)
    site.publish(site.round_start)  # The experiment's own resend.
    assert (site.coordinator.experiment("e").state, site.started) == ("failed", [])
    for _ in range(2):
        site.request_experiment(payload)
        assert (site.coordinator.experiment("e").state, site.started) == ("running", ["a", "b"])


def test_experiment_that_opened_a_round_keeps_its_id():
    """EXP-065."""
    site, payload = _Site(), request(experiment_id="e", rounds=1, timeout_s=5)
    site.request_experiment(payload)
    site.coordinator.advance_time(6)
    site.request_experiment(payload)
    assert (site.coordinator.experiment("e").state, site.started) == ("failed", ["a", "b"])


@pytest.mark.parametrize(("failures", "runs", "state"), [(2, 3, "dispatched"), (3, 3, "failed")])
def test_coordinator_has_the_manager_retry_a_failed_task_twice(failures, runs, state):
    """ROUND-151, BIND-034."""
    site = _Site()
    site.publish(request())
    for attempt in range(1, failures + 1):
        site.manager.report("a", "r:a", attempt, "failed", reason="exit_code", message="stale")
        site.relay()
        site.relay(site.coordinator.advance_time(21))
    assert (site.started.count("a"), site.manager.state("r:a")["state"]) == (runs, state)
    assert site.coordinator.state().state == ("failed" if state == "failed" else "open")


def test_rejected_id_stays_free_after_its_round_is_evicted():
    site = _Site()
    for number in range(202):
        site.deliver(START, request(round_id=f"r{number}", k_of_n=3))
    site.publish(request(round_id="r0"))
    assert site.started == ["a", "b"]


def test_unknown_fields_are_reported_unless_a_binding_reads_them():
    site = _Site(BINDING.replace('ROUND_ID = "{round_id}"', 'EXTRA = "{strategy2}"'))
    site.publish(request(strategy2="mine", ticket=7))
    assert site.started == ["a", "b"]
    assert site.coordinator.state().ignored_fields == ("ticket",)
    for name in "ab":
        site.coordinator.send_update(name)
    assert site.coordinator.outcome().ignored_fields == ("ticket",)
    assert "request.fields_ignored" in str(site.coordinator.notes())


def test_experiment_rejects_near_misses_and_lists_other_unknown_fields():
    site, topic = _Site(), "fl/experiments/start"
    site.deliver(topic, request(experiment_id="e", rounds=1, until={"los": 1}))
    assert "did you mean 'until.loss'" in site.coordinator.status().last_refusal
    site.deliver(topic, request(experiment_id="e", rounds=1, dpSgd={"noise": 1}))
    assert "'hyperparams.dp_sgd'" in site.coordinator.status().last_refusal
    site.deliver(topic, request(experiment_id="e", rounds=1))
    assert site.coordinator.experiment("e").ignored_fields == ("round_id",)


def test_acceptance_alone_starts_no_device_with_a_budget():
    """A decision that waited in the broker may be for a round that has ended."""
    site = _Site()
    site.manager.presence("a", budgets={"train": {"epsilon": 3.0, "delta": 1e-5}})
    accepted = site.deliver(START, request(timeout_s=5))
    site.coordinator.advance_time(6)
    site.manager.receive(START, request(timeout_s=5))
    site.relay(accepted)
    assert site.started == ["b"]


def test_restarted_manager_still_waits_and_recovers_an_accepted_round():
    """BIND-029."""
    site = _Site()
    site.manager.receive(START, request())
    site.manager.restart()
    site.manager.connect()
    site.connect_devices()
    site.publish(request(round_id="other", k_of_n=3))
    assert site.started == []
    site.relay(site.deliver(START, request()))
    assert site.started == ["a", "b"]


def test_round_starts_although_the_manager_dropped_its_request():
    site = _Site()
    site.manager.receive(START, request())
    site.manager.wait(held_launches.HOLD_S)
    site.relay(site.deliver(START, request()))
    assert site.started == []
    site.relay(site.coordinator.advance_time(3))
    assert site.started == ["a", "b"]


def test_round_that_opens_before_the_manager_acknowledges_the_announcement_starts():
    site = _Site(announced=False)
    for _ in range(2):
        site.manager.receive(ANNOUNCEMENT, {"confirms": [START]})
    site.deliver(START, request(round_id="preparing", model_uri="fl/models/global_model_v9"))
    site.publish(request())
    assert site.started == ["a", "b"]


def test_reserve_is_launched():
    site = _Site()
    site.publish(request(reserve=["c"], reserve_after_s=1))
    site.relay(site.coordinator.advance_time(2.5))
    assert site.started == ["a", "b", "c"]


def test_manager_rejection_after_the_acceptance_fails_the_round():
    site = _Site(BINDING.replace('ROUND_ID = "{round_id}"', 'EXTRA = "{ticket}"'))
    site.manager.wait(1)
    site.publish(request())
    assert "'ticket' is missing" in site.coordinator.outcome().message


def test_other_coordinator_works_once_the_announcement_is_withdrawn():
    site = _Site()
    site.manager.receive(START, request())
    site.manager.wait(held_launches.HOLD_S)
    assert ANNOUNCEMENT in site.manager.workloads_state()["last_refusal"]
    site.manager.receive(ANNOUNCEMENT, b"")
    site.manager.receive(START, request())
    assert site.manager.state("r:a")["state"] == "dispatched"


def test_manager_rejects_near_misses_without_an_announcement():
    manager = make_world(BINDING)
    manager.wait(1)
    manager.receive(START, request(updateType="sum"))
    assert "did you mean 'update_type'" in manager.workloads_state()["last_refusal"]
    assert not manager.all("task")


def test_manager_takes_no_round_field_for_a_near_miss():
    for rule in bindings_of(BINDING).launches:
        for name in EvaluationStart.model_fields:
            check_fields({name: 1, "round_id": "r"}, fields_read_by(rule))


def test_older_manager_gets_no_decisions_and_keeps_the_ids_that_it_launched():
    site = _Site(announced=False)
    site.deliver("workloads/state", b"{}")
    site.deliver(START, request()[:-1])
    site.deliver(START, request(k_of_n=3, strategy2="mine"))
    site.deliver(START, request())
    outcome = site.coordinator.outcome()
    assert (outcome.reason, outcome.ignored_fields) == ("bad_policy", ("strategy2",))
    assert not site.coordinator.published_on(f"{ANNOUNCEMENT}/decision")


def test_held_launches_and_consumers_are_bounded(monkeypatch):
    monkeypatch.setattr(held_launches, "MAX_HELD_LAUNCHES", 2)
    monkeypatch.setattr(held_launches, "MAX_CONSUMERS", 1)
    manager = _Site().manager
    for name in "xyz":
        manager.receive(START, request(round_id=name))
        manager.receive(f"workloads/consumers/{name}", {"confirms": []})
    manager.handle(TimerFired(manager.at, held_launches.TIMER + "unknown"))
    assert (len(manager.all("held")), len(manager.all("consumer"))) == (2, 1)


def test_own_settings_that_resemble_dp_sgd_pass():
    site = _Site()
    site.publish(request(dp_sgd=False, hyperparams={"dpsgd": True, "psgd": {"rank": 2}}))
    assert site.started == ["a", "b"]


@pytest.mark.parametrize("topic", [START, "fl/rounds/evaluate"])
def test_round_that_relies_on_a_default_of_sum_is_rejected_before_training(topic):
    site = _Site(BINDING.replace('update_type = "F32"', 'update_type = "sum"'))
    assert site.manager.workloads_state()["output_defaults"][topic] == {"update_type": "sum"}
    site.publish(request(), topic)
    assert site.started == []
    assert "defaults.update_type" in site.coordinator.outcome().message
    site.publish(request(participants=["a", "b", "c"], k_of_n=3, update_type="sum"), topic)
    assert site.coordinator.state().state == "open"


def test_other_default_update_types_pass():
    site = _Site(BINDING.replace('update_type = "F32"', 'update_type = "F16"'))
    site.publish(request())
    assert site.started == ["a", "b"]


def test_unused_default_does_not_excuse_a_misspelled_request():
    site = _Site(BINDING.replace('sum_of = "3"', 'sum_of = "3"\nupdateType = "sum"'))
    site.publish(request(updateType="sum"))
    assert site.started == []


def test_launch_does_not_wait_for_the_base_model_to_be_read():
    site = _Site()
    site.manager.receive(START, request())
    effects = site.deliver(START, request())
    fetch = next(index for index, effect in enumerate(effects) if isinstance(effect, FetchModel))
    site.relay(effects[:fetch])
    assert site.started == ["a", "b"]
    site.manager.wait(held_launches.HOLD_S + 1)
    assert not site.manager.workloads_state()["refusals"]
