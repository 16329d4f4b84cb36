"""Which strategy a round has: what its start says, what is refused, what the outcome tells."""

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core import strategies
from roost.coordinator.core.aggregation import strategy_loader
from roost.coordinator.core.aggregation.state import StrategyConfig
from roost.coordinator.core.aggregation.strategy_loader import (
    add_strategy_directory,
    load,
    strategy_names,
)
from roost.coordinator.core.effects import Average, Tidy
from roost.coordinator.core.events import AggregationSucceeded
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.strategy_specs import BUILT_IN_STRATEGIES, StrategySpec, built_in_strategy
from roost.wire.refusal import RejectedError

from tests.coordinator.world import DIGEST, World, sha

from .test_experiments import connected_world, deliver_starts, start_experiment


def test_round_without_a_strategy_publishes_no_strategy_fields() -> None:
    world = World()
    world.open(k=1)
    world.send_update("a")
    (effect,) = world.effects_of(Average)
    assert effect.averaging is None
    assert effect.updates[0].metrics == {}
    told = [each.payload for each in world.effects if isinstance(each, Publish)]
    assert b"strategy" not in b"".join(told)
    assert all(each.states is None for each in world.effects_of(Tidy))


def test_outcome_reports_the_strategy_settings_and_resume_flag() -> None:
    """The aggregation and the outcome get the settings with defaults filled in (ROUND-070)."""
    world = World()
    world.open(k=1, strategy="fedavgm", strategy_settings={"momentum": 0.5})
    world.answers = False
    world.send_update("a")
    (effect,) = world.effects_of(Average)
    assert effect.averaging == StrategyConfig("fedavgm", {"lr": 1.0, "momentum": 0.5})
    assert effect.updates[0].metrics == {"loss": 1.0}
    world.answers = True
    world.handle(AggregationSucceeded(world.now, "r", sha("made"), resumed=False))
    outcome = world.outcome()
    assert (outcome.strategy, outcome.strategy_resumed) == ("fedavgm", False)
    assert outcome.strategy_settings == {"lr": 1.0, "momentum": 0.5}


def test_strategy_states_are_retained_for_all_indexed_versions() -> None:
    """Cleanup retains each version's optimizer state; a plain round cleans none (ROUND-071)."""
    world = World()
    world.open(k=1, strategy="fedavgm")
    world.send_update("a")
    assert {*world.effects_of(Tidy)[-1].states} == {DIGEST, world.round().publication.digest}
    world.start_round("other", k=1)
    world.send_update("a", "other")
    assert world.effects_of(Tidy)[-1].states is None


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"strategy": "fedavgg"}, "unknown strategy 'fedavgg'; available: fedadagrad, "),
        (
            {"strategy_settings": {"lr": 2}},
            "'fedavg' has no setting 'lr'; available settings: none",
        ),
        (
            {"strategy": "multikrum"},
            "'multikrum' needs at least 5 updates, but the round may end with 2",
        ),
        (
            {"strategy": "multikrum", "k": 5, "on_timeout": "aggregate", "min_updates": 4},
            "'multikrum' needs at least 5 updates, but the round may end with 4",
        ),
        (
            {"strategy": "median", "update_type": "topk:0.05"},
            "cannot combine top-k .* coordinate-wise strategy: .* use --update-type I8 or F16",
        ),
        (
            {"strategy": "multikrum", "k": 1001},
            "'multikrum' supports at most 1000 updates, but k_of_n is 1001",
        ),
    ],
)
def test_invalid_strategy_options_fail_the_round_before_training(
    fields: dict[str, Any], why: str
) -> None:
    """A bad name, setting, quorum or update type gives `bad_policy` with the reason (ROUND-070)."""
    world = World()
    who = [f"p{number}" for number in range(fields.get("k", 2))]
    world.open(who=who, **fields)
    assert world.outcome().reason == "bad_policy"
    assert re.search(why, world.outcome().message or "")


def test_experiment_strategy_is_validated_and_passed_to_rounds() -> None:
    world = World()
    world.connect()
    start_experiment(world, strategy="median", strategy_settings={})
    start = RoundStart.decode(world.published_on("fl/rounds/start")[-1])
    assert (start.strategy, start.strategy_settings) == ("median", {})
    start_experiment(world, experiment_id="wrong", strategy="mean")
    assert "unknown strategy 'mean'" in str(world.experiment("wrong").message)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a folder with custom strategies."""
    monkeypatch.setattr(strategies, "__path__", [*strategies.__path__])
    add_strategy_directory(str(tmp_path))
    return tmp_path


def test_custom_strategy_files_are_loaded_or_rejected_with_a_reason(folder: Path) -> None:
    """A file needs to import and to define a strategy with numeric settings (ROUND-070)."""
    ours = "from roost.coordinator.core.strategies import Strategy\n"
    (folder / "own_one.py").write_text(f"{ours}class One(Strategy):\n    pass\n")
    (folder / "own_worded.py").write_text(f"{ours}class One(Strategy):\n    mode: str = 'x'\n")
    (folder / "own_empty.py").write_text(ours)
    (folder / "own_broken.py").write_text("import nothing_like_this")
    assert {"own_one", "own_empty", "fedavg"} < {*strategy_names()}
    one = load("own_one")
    for method in (one.average, one.measure):
        with pytest.raises(NotImplementedError):
            method(replace)  # type: ignore[arg-type]
    for name, why in (
        ("own_empty", "own_empty.py defines no subclass of Strategy"),
        ("own_worded", "setting 'mode' is not a number"),
        ("own_broken", "'own_broken': ModuleNotFoundError: No module named 'nothing_like"),
    ):
        with pytest.raises(RejectedError, match=why):
            load(name)


def test_documented_custom_strategy_example_works(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    page = (Path(__file__).parents[3] / "docs/guides/training/strategies.md").read_text()
    whole, tried, more, selecting = re.findall(
        r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL
    )
    assert whole.count("\n") < 60
    (folder / "clippedmean.py").write_text(whole)
    by = load("clippedmean", {"limit": 1, "momentum": 0.5})
    state = {"step": np.ones(2)}
    made = by.combine(np.zeros(2), [[0.5, 9.0], [0.5, -2.0]], [3, 1], state=state, rounds=2)
    np.testing.assert_allclose(made, [1.0, 1.0])
    assert state["step"].tolist() == [1.0, 1.0]
    monkeypatch.syspath_prepend(folder)
    exec(compile(tried, "strategies.md", "exec"), {})
    assert capsys.readouterr().out.strip() == tried.strip().rpartition("# ")[2]
    asked: list[Any] = []
    (folder / "measuring.py").write_text(f"{whole}\n{more}")
    measuring = load("measuring")
    monkeypatch.setattr(type(measuring), "average", lambda _, block: asked.append(block.measured))
    measuring.combine(np.zeros(2), [[0.5, 9.0], [0.5, -2.0]])
    assert asked[0].tolist() == [81.25, 4.25]
    (folder / "hardest.py").write_text(selecting)
    world = connected_world()
    [first] = deliver_starts(
        world, start_experiment(world, strategy="hardest", participants_per_round=1)
    )
    [second] = deliver_starts(world, world.send_update("a", first.round_id))
    assert second.client_hyperparams == {"b": {"lr": 0.1}}


def test_clients_know_the_settings_and_limits_of_every_built_in_strategy() -> None:
    """A client rejects a private request with any other strategy before it spends budget."""
    assert list(BUILT_IN_STRATEGIES) == strategy_loader.strategy_names()
    for name in BUILT_IN_STRATEGIES:
        spec, strategy = built_in_strategy(name)(), strategy_loader.load(name)
        assert isinstance(strategy, type(spec))
        assert spec.model_dump() == strategy.model_dump()
        for limit in ("fewest_updates", *StrategySpec.__class_vars__):
            assert getattr(spec, limit) == getattr(strategy, limit)
