"""Strategies that select clients and give each its own hyperparameters."""

import sys
from dataclasses import replace

import pytest
from roost.coordinator.core.aggregation.strategy_loader import load
from roost.coordinator.core.effects import Average
from roost.coordinator.core.events import EvaluationArrived, RoundStartsRejected
from roost.coordinator.core.strategies import Client, Strategy
from roost.protocol.round.messages import EvaluationStart, ExperimentStatus
from roost.protocol.round.provenance import Provenance

from .test_experiments import connected_world, deliver_starts, start_experiment
from .test_strategy_selection import folder

__all__ = ["folder"]

STRATEGY_TEMPLATE = """import numpy as np
from roost.coordinator.core.strategies import ClientStrategy, Strategy
class Mine({base}):
    def select(self, plan):
        return {select}
    def configure(self, client, plan):
        return {configure}
"""


@pytest.fixture(autouse=True)
def unload_strategy():
    sys.modules.pop("roost.coordinator.core.strategies.mine", None)
    yield
    sys.modules.pop("roost.coordinator.core.strategies.mine", None)


@pytest.fixture
def start(folder):
    """Return a function that starts an experiment on four devices with a new strategy."""

    def run(select="super().select(plan)", configure="super().configure(client, plan)", **fields):
        base, world = (
            fields.pop("base", "ClientStrategy"),
            fields.pop("world", None) or connected_world(),
        )
        text = STRATEGY_TEMPLATE.format(base=base, select=select, configure=configure)
        (folder / "mine.py").write_text(text)
        world.announce("c", "d")
        defaults = {"participants": tuple("abcd"), "k_of_n": 4, "strategy": "mine"}
        return world, deliver_starts(world, start_experiment(world, **defaults | fields))

    return run


def complete(world, request):
    for name in request.participants:
        update = world.make_update(name, request.round_id)
        effects = world.deliver_update(replace(update, base_model_uri=request.model_uri))
    return effects


@pytest.mark.parametrize(
    ("fields", "quorum"),
    [({}, 3), ({"k_of_n": 2}, 2), ({"k_of_n": 2, "participants_per_round": 2}, 3)],
)
def test_round_waits_for_the_whole_selection_unless_it_has_a_lower_quorum(start, fields, quorum):
    """The quorum is the whole selection, unless `k_of_n` is below the sample size (EXP-020)."""
    _, [request] = start("['d', plan.clients[0], np.str_('c')]", **fields)
    assert (request.participants, request.k_of_n) == (("a", "c", "d"), quorum)
    assert request.client_hyperparams is None
    assert load("mine").combine([0.0], [[1.0], [5.0]], [3, 1]) == [2.0]


def test_strategy_sees_each_clients_history_after_a_restart(start):
    """The strategy gets each client's stored rounds, samples and metrics (EXP-021, EXP-022)."""
    seen = (
        "{'seen': np.array([client.rounds, client.last_round, client.samples]), **client.metrics}"
    )
    world, [first] = start("plan.clients[: plan.number]", seen)
    [second] = deliver_starts(world, complete(world, first))
    world.restart()
    world.connect()
    world.announce(*"abcd")
    world.index()
    [third] = deliver_starts(world, complete(world, second))
    assert world.effects_of(Average)[-1].clients == ("a", "b")
    assert third.client_hyperparams == {
        "a": {"lr": 0.1, "seen": [2, 2, 10], "loss": 1.0},
        "b": {"lr": 0.1, "seen": [1, 2, 10], "loss": 1.0},
        "c": {"lr": 0.1, "seen": [0, 0, 0]},
    }
    complete(world, third)
    assert world.experiment("e").state is ExperimentStatus.COMPLETED
    assert world.states.get("experiment", "e").devices.clients, "a resumed experiment needs it"


def test_evaluation_round_updates_the_clients_that_did_not_train(start):
    world, [first] = start("'ab'", evaluate_every=1, k_of_n=1)
    world.send_update("a", first.round_id)
    request = EvaluationStart.decode(world.published_on("fl/rounds/evaluate")[-1])
    world.submit_start(request)
    result = {"loss": 3.0, "num_samples": 5}
    for name in "dcba":
        world.handle(EvaluationArrived(world.now, request.round_id, name, result))
    assert world.states.get("experiment", "e").devices.clients["d"] == Client(
        "d", evaluation=result
    )


@pytest.mark.parametrize(
    ("configure", "unread"),
    [
        ("{'lr': plan.hyperparams['decay']}", ("typo",)),
        ("{'lr': plan.hyperparams.get('decay'), 'x': plan.hyperparams.get('x')}", ("typo",)),
        ("{**plan.hyperparams}", None),
        ("{name: 1 for name in plan.hyperparams}", None),
        ("__import__('copy').deepcopy(plan.hyperparams)", None),
        ("{'x': (plan.hyperparams | {})['decay']}", None),
        ("{}", ("decay", "typo")),
    ],
)
def test_setting_that_only_the_strategy_reads_is_not_unread(start, configure, unread):
    """A setting that the strategy looks up is read; a bulk copy reads all settings (NOTICE-020)."""
    settings = {"decay": 0.5, "typo": 1}
    world, [request] = start(configure=configure, hyperparams=settings, task_wasm_image="program:p")
    for name in request.participants:
        update = world.make_update(name, request.round_id)
        world.deliver_update(replace(update, provenance=Provenance(unread=tuple(settings))))
    assert world.experiment("e").result.unread_settings == unread


def test_random_selection_follows_the_seed(start):
    def draw(seed, experiment_id):
        fields = {"hyperparams": {"seed": seed}, "experiment_id": experiment_id}
        _, [request] = start(configure="{'x': plan.rng.random()}", **fields)
        return [values["x"] for values in request.client_hyperparams.values()]

    assert draw(1, "e") == draw(1, "f") != draw(2, "e")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"select": "1 / 0"}, "strategy 'mine', line 5: ZeroDivisionError"),
        ({"select": "['x']"}, "returned 'x', which is not in"),
        ({"select": "'aa'"}, "returned 'a' twice"),
        ({"select": "[]"}, "returned 0 clients, but a round needs 1"),
        ({"configure": "setattr(self, '_count', 1)"}, "self._count would be lost"),
        ({"configure": "{'dataset': 'other'}"}, "cannot change 'dataset'"),
        ({"configure": "{'lr': np.nan}"}, "not JSON compliant"),
        ({"configure": "{'lr': {1}}"}, "returned a set"),
        ({"configure": "{'x': 'x' * 2_000_000}"}, "limit"),
        ({"update_type": "sum"}, "could isolate one in a sum"),
        ({"choose": "fair"}, "leave out --choose fair"),
        ({"base": "Strategy"}, "defines `select`, so it must subclass ClientStrategy"),
    ],
)
def test_experiment_fails_before_any_device_trains(start, fields, message):
    """A faulty or incompatible strategy fails the experiment with the reason (EXP-023)."""
    world, requests = start(**fields)
    assert not requests
    assert world.experiment("e").state is ExperimentStatus.FAILED
    assert message in world.experiment("e").message


def test_binding_that_would_ignore_the_hyperparameters_is_reported(start):
    world = connected_world()
    world.handle(RoundStartsRejected(world.now, {}, lacks_client_hyperparams=True))
    assert not start(configure="{'lr': 1}", world=world)[1]
    assert "would ignore per-client hyperparameters" in world.experiment("e").message


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"strategy": "mine"}, "needs an experiment"),
        ({"client_hyperparams": {"a": {"dataset": "x"}}}, "must have the same dataset"),
    ],
)
def test_single_round_rejects_what_it_cannot_apply(start, fields, message):
    world, _ = start()
    world.start_round(**fields)
    assert message in world.outcome().message


def test_strategy_that_was_replaced_during_the_experiment_is_reported(start, monkeypatch):
    world, [request] = start()
    module = type(load("mine")).__module__
    monkeypatch.setattr(f"{module}.Mine", type("Mine", (Strategy,), {"__module__": module}))
    assert not deliver_starts(world, complete(world, request))
    assert "no longer a ClientStrategy" in world.experiment("e").message


def test_existing_strategy_may_have_its_own_select_method(folder):
    text = STRATEGY_TEMPLATE.format(base="Strategy", select="1", configure="1").replace(
        "plan", "block"
    )
    (folder / "mine.py").write_text(text)
    assert not load("mine").addresses_clients
