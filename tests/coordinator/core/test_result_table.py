"""An experiment's table of results and its local baselines, on the coordinator's core."""

from dataclasses import replace

import pytest
from roost.chassis.core import TimerFired
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.wall_time import STATE_KEY, ClockSteps
from roost.client.formatting.timestamps import unix_seconds
from roost.client.state.read_model import EntityKind, ReadModel
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentRequested,
    ExperimentStopRequested,
    ModelIndexReceived,
    PropletPresenceReceived,
)
from roost.coordinator.core.experiment import local_baselines, result_table, retention
from roost.coordinator.core.external_state import PropletCapabilities
from roost.coordinator.core.round.state import UsedRoundIdRecord
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, ModelIndex
from roost.protocol.round.result_table import LOCAL_BASELINE, ExperimentResults

from tests.coordinator.core.test_learning_curves import (
    START_TYPE_BY_TOPIC,
    connected_world,
    curve_points,
)
from tests.coordinator.world import BASE, IMAGE, sha


def score(start, device):
    """Score a version, whose loss is lowest at 2, or a local model, which only `b` improves."""
    if own := getattr(start, "local_hyperparams", None):
        rounds = own[device][LOCAL_BASELINE]["previous"]
        return {LOCAL_BASELINE: 1, "loss": 7.0 - 2 * rounds * (device == "b"), "num_samples": 9}
    return {"loss": 5.0 + abs(int(start.model_uri.rpartition("_v")[2]) - 2), "num_samples": 9}


def start_experiment(world=None, name="e", image=IMAGE, **more):
    if world is None:
        world = connected_world()
        world.announce("b")
    fields = {"rounds": 3, "participants": ("a", "b"), "k_of_n": 2, **more}
    order = ExperimentStart(experiment_id=name, model_uri=BASE, task_wasm_image=image, **fields)
    payload = order.encode().decode()
    world.handle(ExperimentRequested(world.now, order, payload, sha(payload)))
    return world


def requests(world):
    return [
        START_TYPE_BY_TOPIC[e.topic].decode(e.payload)
        for e in world.effects_of(Publish)
        if e.topic in START_TYPE_BY_TOPIC
    ]


def run_rounds(world, reply=score, until=None):
    """Answer each requested round. A reply of None lets the round time out."""
    while (start := requests(world)[-1]).round_id not in (until, *world.rounds()):
        world.submit_start(start)
        replies = {device: reply(start, device) for device in start.participants}
        for device, metrics in replies.items():
            if metrics is None:
                continue
            if not isinstance(start, EvaluationStart):
                arrival = world.make_update(device, start.round_id)
                arrival = replace(
                    arrival, base_model_uri=start.model_uri, evaluation=metrics, num_samples=1
                )
                world.deliver_update(arrival)
            else:
                world.handle(EvaluationArrived(world.now, start.round_id, device, metrics))
        if not world.round(start.round_id).status.final:
            world.now += start.deadline_s or start.timeout_s
            world.advance_time(1)
    return world


def retained(world, infix="/e/results/"):
    latest = {e.topic: e for e in world.effects_of(Publish) if e.retain and infix in e.topic}
    return [message for message in latest.values() if message.payload]


def scores(world):
    return [s for part in retained(world) for s in ExperimentResults.decode(part.payload).scores]


def sites(world):
    parts = (ExperimentResults.decode(part.payload) for part in retained(world))
    return {site.device: site for part in parts for site in part.sites}


def test_mean_counts_only_the_samples_behind_it():
    """A metric that only some devices report has its own, smaller sample count (EXP-050)."""
    world = run_rounds(
        start_experiment(objective="max:auc"),
        lambda start, d: score(start, d) | ({"auc": 0.5} if d == "a" else {}),
    )
    held_out = [s for s in scores(world) if s.split == "held_out"]
    assert [(s.version, s.device, s.metrics["loss"]) for s in held_out] == [
        (version, device, loss)
        for version, loss in enumerate((7, 6, 5, 6))
        for device in (None, "a", "b")
    ]
    assert (held_out[0].samples, held_out[0].partial) == (18, {"auc": 9})
    assert world.experiment("e").result.best.metrics["num_samples"] == 9


def test_table_is_bounded(monkeypatch):
    """Beyond its limits, the table drops per-device rows and its oldest parts (EXP-051)."""
    for name, limit in {"PART_BYTES": 1, "MAX_PARTS": 2, "MAX_LISTED_DEVICES": 1}.items():
        monkeypatch.setattr(result_table, name, limit)
    world = run_rounds(start_experiment())
    assert [(s.version, s.device) for s in scores(world)] == [(3, None), (3, None)]
    assert world.experiment("e").result.parts == (5, 7)
    assert len(world.states.all(result_table.KIND)) == 2


def test_record_lasts_as_long_as_its_versions(monkeypatch):
    """An experiment's results expire only after its versions are gone (EXP-052, EXP-015)."""
    monkeypatch.setattr(retention, "MAX_WITHOUT_VERSIONS", 1)
    world = run_rounds(start_experiment())
    for name in ("rejected-1", "rejected-2"):
        start_experiment(world, name, k_of_n=9)
    assert set(world.states.all("experiment")) == {"e", "rejected-2"}
    assert [e.expiry_s for e in retained(world, "experiments/e/")] == [None] * 3
    ended_at = unix_seconds(world.experiment("e").end_time)
    world.advance_time(3600)
    world.handle(ModelIndexReceived(world.now, ModelIndex()))
    site = ReadModel()
    for message in retained(world, "/e/state"):
        site.apply(ReceivedMessage(message.topic, message.payload), world.now)
    assert site.summaries(EntityKind.EXPERIMENT)["e"].ended_at == ended_at < world.now
    assert [e.expiry_s for e in retained(world, "experiments/e/")] == [world.keep.expiry_s] * 3
    start_experiment(world, "rejected-3", k_of_n=9)
    assert {**world.states.all(result_table.KIND), **world.states.all("curve")} == {}


def test_best_version_is_compared_after_the_same_work():
    """Each site's local baseline is compared at the best version's round (EXP-053, EXP-055)."""
    world = run_rounds(
        start_experiment(local_baselines=True, hyperparams={"proximal_mu": 1}), until="e:0002.local"
    )
    state = world.experiment("e")
    assert (state.state, state.measuring, state.in_use) == ("running", False, (BASE,))
    assert requests(world)[-1].local_hyperparams["a"]["proximal_mu"] == 0
    assert "already training" in start_experiment(world, "other").experiment("other").message
    assert run_rounds(world).experiment("e").state == "completed"
    assert [
        (s.rounds, s.federated, s.alone, s.best_alone, s.effect) for s in sites(world).values()
    ] == [(2, {"loss": 5}, {"loss": 7}, 7, "better"), (2, {"loss": 5}, {"loss": 3}, 1, "worse")]
    assert b"loss" not in b"".join(e.payload for e in retained(world, ".local/"))
    assert not world.states.all(local_baselines.KIND)


@pytest.mark.parametrize("seed", range(5))
def test_sampled_device_repeats_only_its_own_rounds(seed):
    """A local baseline trains only in the rounds for which its device was sampled (EXP-053)."""
    options = {"participants_per_round": 1, "k_of_n": 1, "hyperparams": {"seed": seed}}
    world = run_rounds(start_experiment(local_baselines=True, rounds=6, **options))
    invited = {start.round_id: start.participants for start in requests(world)}
    assert all(invited[f"e:000{n}"] == invited[f"e:000{n}.local"] for n in range(1, 7))
    for device, site in sites(world).items():
        assert site.rounds == (invited["e:0001"] + invited["e:0002"]).count(device)
        assert site.federated == {"loss": 5}


@pytest.mark.parametrize(
    ("answer", "note"),
    [
        (None, "roost task show e:0001.local:b"),
        ({"loss": 7.0, "num_samples": 9}, "upgrade Roost"),
        ({LOCAL_BASELINE: 2, "loss": 7.0, "num_samples": 9}, "changed from 1 to 2 samples"),
        ({"num_samples": 0}, "no held-out samples"),
        ({LOCAL_BASELINE: 1, "loss": 7.0, "num_samples": 10}, "held-out data changed"),
    ],
)
def test_device_without_a_comparable_score_gets_a_reason(answer, note):
    """The site gets a note instead of a verdict; other sites keep theirs (EXP-054, EXP-055)."""

    def reply(start, device):
        is_affected = device == "b" and start.round_id.endswith(".local")
        return answer if is_affected else score(start, device)

    found = sites(run_rounds(start_experiment(local_baselines=True), reply))
    assert (found["a"].effect, found["b"].effect) == ("better", None)
    assert note in found["b"].note


def test_last_version_is_compared_without_an_objective():
    site = sites(run_rounds(start_experiment(local_baselines=True, objective="max:absent")))["b"]
    assert (site.version, site.alone, site.effect) == (3, {"loss": 1}, None)


def test_phones_and_devices_beyond_the_limit_are_skipped(monkeypatch):
    monkeypatch.setattr(local_baselines, "MAX_LISTED_DEVICES", 1)
    world, phone = (
        start_experiment(local_baselines=True),
        PropletCapabilities(labels={"kind": "phone"}),
    )
    world.handle(PropletPresenceReceived(world.now, "a", offline=False, capabilities=phone))
    assert [site.note for site in sites(run_rounds(world)).values()] == [
        "phones do not train alone"
    ]
    assert requests(world)[-1].round_id == "e:0003.last"


@pytest.mark.parametrize("during", ["e:0002", "e:0003.last", "e:0001.local"])
def test_stop_skips_the_remaining_steps(during):
    world = run_rounds(start_experiment(local_baselines=True), until=during)
    world.handle(ExperimentStopRequested(world.now, "e", "enough"))
    assert world.experiment("e").state == "stopping"
    assert run_rounds(world).experiment("e").state == "stopped"
    assert "ended before" in sites(world)["a"].note


def test_used_round_id_ends_the_baselines():
    world = run_rounds(start_experiment(local_baselines=True), until="e:0001.local")
    world.states.put(("past", "e:0001.local"), UsedRoundIdRecord("", "completed"))
    world.handle(TimerFired(world.now, "experiment/e"))
    assert (world.experiment("e").state, sites(world)["a"].effect) == ("completed", None)


@pytest.mark.parametrize(
    "fields",
    [
        {"hyperparams": {"holdout": 0}},
        {"participants": tuple(f"d{n}" for n in range(101))},
        {"participants": ("a", "b", "c"), "k_of_n": 3, "update_type": "sum"},
    ],
)
def test_impossible_baselines_are_refused_before_training(fields):
    world = start_experiment(local_baselines=True, **fields)
    assert "local baselines" in world.experiment("e").message
    assert not requests(world)


def test_one_shared_outlier_does_not_keep_the_initial_version_best():
    """One shared device of three is too few to decide a comparison of two scores (EXP-026)."""

    def reply(start, device):
        version = int(start.model_uri.rpartition("_v")[2])
        loss = 1 + version / 10 if device == "c" else 9.0 - version
        return None if device == ("b" if version else "a") else {"loss": loss, "num_samples": 9}

    world = connected_world()
    world.announce("b", "c")
    run_rounds(start_experiment(world, participants=("a", "b", "c")), reply)
    assert world.experiment("e").result.best.round == 3


def test_evicted_steps_leave_the_curve_unchanged():
    world = connected_world(rounds=1, spools=1)
    world.announce("b")
    before = curve_points(
        run_rounds(start_experiment(world, local_baselines=True), until="e:0001.local")
    )
    assert curve_points(run_rounds(world)) == before


def test_end_time_is_wall_clock_time():
    """An experiment's end time includes a step of the system clock (WIRE-068)."""
    world = start_experiment()
    world.states.put(STATE_KEY, ClockSteps(((0, 3600),)))
    run_rounds(world)
    assert unix_seconds(world.experiment("e").end_time) == int(world.now) + 3600
