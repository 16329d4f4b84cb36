"""The coordinator's log of a round, and its advice about the latest model version."""

import json
from pathlib import Path

import pytest
from roost.chassis.effects import Note
from roost.chassis.logs import get_logger
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.runner.event_intake import log_note
from roost.coordinator.adapters.message_decoding import _round_start
from roost.coordinator.core.events import ExperimentRequested
from roost.coordinator.core.round.base_notices import advise_model_uri
from roost.protocol.round.messages import ExperimentStart

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, IMAGE, World, sha, version
from tests.support.logs import log_format

GUIDE = (Path(__file__).parents[3] / "docs/guides/operations/monitoring.md").read_text()
COMPOSE_PREFIX = "coordinator-1  | "
PROPLETS = {"proplet-1": 441, "proplet-2": 453, "proplet-3": 402}


def render_log(world, capsys):
    with log_format("console"):
        for event in world.effects_of(Note):
            if event.event.startswith(("round.", "update.")):
                log_note(get_logger(), event)
    return capsys.readouterr().err.splitlines()


def test_the_five_lines_of_a_round_are_those_in_the_guide_and_fit_140_columns(capsys):
    world = World()
    world.open("r-0001", PROPLETS, 3, timeout_s=30.0)
    metrics = {"baseline_accuracy": 0.1087962, "accuracy": 0.32098765, "loss": 1.97146221}
    for name, samples in PROPLETS.items():
        update = world.make_update(name, "r-0001", num_samples=samples, metrics=metrics)
        world.bad.discard(update.spool)
        world.deliver_update(update)
    lines = render_log(world, capsys)
    documented = [line for line in GUIDE.splitlines() if "Z [info] " in line]
    assert [line.split(" ", 1)[1] for line in lines] == [d.split(" ", 1)[1] for d in documented]
    assert max(len(COMPOSE_PREFIX + line) for line in lines) <= 140


def test_the_log_explains_a_missed_quorum(capsys):
    world = World()
    world.open("r", PROPLETS, 3, timeout_s=30.0)
    world.send_update("proplet-1")
    world.advance_time(60)
    failure = render_log(world, capsys)[-1]
    assert "[warning] round.failed round_id=r reason=timed_out updates=1 k=3 invited=3" in failure
    assert "proplet-2, proplet-3" in failure


def with_two_versions():
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.versions.append(version(1, "aa" * 32, "r1"))
    fleet.index()
    return fleet


@pytest.mark.parametrize(("base", "is_reported"), [(0, True), (1, False)])
def test_a_round_on_an_older_version_says_so(capsys, base, is_reported):
    """A notice and the log name the latest version only if the base is older (ROUND-163)."""
    fleet = with_two_versions()
    fleet.start_round("r", "ab", model_uri=fleet.versions[base].topic)
    notices = " ".join(notice.text for notice in fleet.state("r").notices)
    assert ('use "model_uri": "fl/models/global_model_v1"' in notices) == is_reported
    assert ("latest=fl/models/global_model_v1" in render_log(fleet, capsys)[-1]) == is_reported


def send_start(fleet, **fields):
    """Publish a handwritten request, and return the message of its failed round."""
    request = {"round_id": "r", "task_wasm_image": IMAGE, "participants": ["a", "b"], "k_of_n": 2}
    received = ReceivedMessage("fl/rounds/start", json.dumps(request | fields).encode())
    fleet.handle(_round_start(received, fleet.now))
    return fleet.outcome("r").message


@pytest.mark.parametrize(
    "alias",
    ["latest", "global_model", "global_model@latest", "fl/models/latest", f"{BASE[:-2]}latest"],
)
def test_the_refusal_of_an_alias_prints_a_message_that_trains_the_latest_version(alias):
    """An alias is rejected with an experiment request that works as printed (ROUND-163)."""
    fleet = with_two_versions()
    message = send_start(fleet, model_uri=alias)
    assert "name the topic of one model version" in message
    assert "The latest version is fl/models/global_model_v1" in message
    advice = message.partition("fl/experiments/start: ")[2]
    payload = json.dumps(json.JSONDecoder().raw_decode(advice)[0])
    request = ExperimentStart.decode(payload.encode())
    fleet.handle(ExperimentRequested(fleet.now, request, payload, sha(payload)))
    assert fleet.starts["r:0001"].model_uri == "fl/models/global_model_v1"


def test_the_refusal_describes_a_request_that_is_too_long_to_print():
    """For a long request, the error names the fields to change instead (ROUND-163)."""
    message = send_start(with_two_versions(), model_uri="latest", hyperparams={"a": "x" * 600})
    assert "with experiment_id and rounds instead of round_id" in message


def test_the_refusal_of_an_unknown_name_lists_the_latest_versions():
    """The error for an unknown model's alias names the topics that can be trained (ROUND-163)."""
    message = send_start(with_two_versions(), model_uri="pumps@latest")
    assert "The latest versions are: fl/models/global_model_v1" in message


def test_a_request_with_invalid_json_gets_no_advice():
    assert not advise_model_uri(with_two_versions().current_index(), b'{"model_uri": "latest",}')
