"""An experiment outlasts a full disk on a device or a server (EXP-017)."""

import json
from unittest.mock import Mock

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.core.events import ExperimentStopRequested

from tests.coordinator.fleet import Fleet

from .test_privacy_accounting import DP_HYPERPARAMS


class _Site(Fleet):
    """A running experiment of two rounds that needs the devices `a` and `b`."""

    def __init__(self, **options):
        super().__init__()
        self.decode = MessageDecoder(Mock())
        self.connect_and_sync("a", "b", "c")
        request = {"participants": ("a", "b"), "k_of_n": 2, "at_least": None, **options}
        self.start_experiment(rounds=2, timeout_s=60, **request)

    def receive(self, topic, **fields):
        if event := self.decode(ReceivedMessage(topic, json.dumps(fields).encode()), self.now):
            self.handle(event)

    def disk(self, device, *, full):
        self.receive(f"proplets/{device}/telemetry", trouble_code="disk_full" if full else None)

    def service_fault(self, service, seconds):
        for _ in range(seconds // 5):
            self.receive(f"services/{service}/trouble", service=service, machine="m", trouble="x")
            self.advance_time(5)

    def finish(self):
        self.train("e:0002")
        self.train("e:0003")
        state = self.experiment("e")
        return state.state, state.rounds_completed, state.rounds_failed


@pytest.mark.parametrize("options", [{}, {"at_least": 2}, {"choose": "fair"}, {"max_staleness": 2}])
def test_round_lost_to_a_full_device_is_repeated_once_there_is_space(options):
    site = _Site(**options)
    site.train("e:0001", "a")
    site.disk("b", full=True)
    site.advance_time(600)
    assert (site.experiment("e").waits, list(site.starts)) == (True, ["e:0001"])
    assert ("disk full: b" if "at_least" in options else "storage on b") in site.message
    site.disk("b", full=False)
    site.advance_time(5)
    assert not site.experiment("e").waits
    assert site.finish() == ("completed", 2, 1)


def test_round_is_repeated_if_space_was_freed_too_late_for_it():
    site = _Site()
    site.disk("b", full=True)
    site.advance_time(59)
    site.disk("b", full=False)
    site.advance_time(5)
    assert site.finish() == ("completed", 2, 1)


@pytest.mark.parametrize("service", ["manager", "coordinator", "model-server", "sum-server"])
def test_round_lost_to_a_full_server_is_repeated(service):
    site = _Site()
    site.service_fault(service, 200)
    assert list(site.starts) == ["e:0001"]
    site.advance_time(15)
    assert site.finish() == ("completed", 2, 1)


def test_full_disk_that_does_not_explain_the_failure_is_ignored():
    site = _Site()
    site.train("e:0001", "a")
    site.disk("a", full=True)
    site.disk("c", full=True)
    site.service_fault("proplet", 65)
    assert site.experiment("e").state == "failed"


def test_repeated_round_that_fails_for_another_reason_ends_the_experiment():
    site = _Site()
    site.service_fault("manager", 65)
    site.advance_time(100)
    assert (site.experiment("e").state, len(site.starts)) == ("failed", 2)


def test_device_that_leaves_with_a_full_disk_is_not_awaited_forever():
    site = _Site()
    site.disk("b", full=True)
    site.advance_time(65)
    site.take_offline("b")
    site.advance_time(100)
    assert site.experiment("e").state == "failed"


def test_experiment_continues_without_a_full_device_if_enough_others_are_ready():
    site = _Site(participants=("a", "b", "c"), k_of_n=3, at_least=2)
    site.train("e:0001", "a")
    site.disk("b", full=True)
    site.disk("c", full=True)
    site.advance_time(65)
    site.disk("c", full=False)
    site.advance_time(5)
    assert site.invited_names("e:0002") == "ac"


def test_waiting_experiment_survives_a_restart_and_can_be_stopped():
    site = _Site()
    site.disk("b", full=True)
    site.advance_time(65)
    site.restart()
    site.advance_time(10)
    site.handle(ExperimentStopRequested(site.now, "e", "enough"))
    assert (site.experiment("e").state, list(site.starts)) == ("stopped", ["e:0001"])


def test_lost_private_round_counts_toward_the_rounds_so_that_epsilon_holds():
    site = _Site(hyperparams=DP_HYPERPARAMS)
    site.service_fault("manager", 65)
    state = site.experiment("e")
    assert (state.state, state.rounds, state.rounds_failed) == ("running", 2, 1)
    site.advance_time(15)
    site.service_fault("manager", 65)
    assert (site.experiment("e").state, len(site.starts)) == ("failed", 2)
