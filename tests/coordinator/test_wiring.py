"""The coordinator's parts fit together: its settings, its core, its performers."""

from pathlib import Path

import pytest
from roost.chassis.storage.store import Store
from roost.coordinator.__main__ import build, main
from roost.coordinator.core import strategies
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.settings import CoordinatorSettings

from tests.support.service_wiring import offline_context

from .world import World


def test_every_core_effect_has_a_handler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The coordinator writes only to its state folder, not to the strategies folder."""
    monkeypatch.setattr(strategies, "__path__", [*strategies.__path__])
    settings = CoordinatorSettings(state_dir=tmp_path, strategies=tmp_path / "mine")
    wiring = build(settings, offline_context(settings))
    assert set(wiring.performers) == set(wiring.core.effects)
    assert {path.name for path in tmp_path.iterdir()} == {"models", "spool"}
    assert strategies.__path__[-1] == str(tmp_path / "mine")


def test_core_states_and_effects_round_trip_through_the_store(tmp_path: Path) -> None:
    world = World()
    world.open(k=2)
    world.send_update("a")
    world.start_round("by", k=1, strategy="fedavgm")
    world.send_update("a", "by")
    world.start_round("open", k=1)
    core = CoordinatorCore(RetentionLimits())
    store = Store(tmp_path / "s", core.kinds, core.effects)
    with store:
        for kind in core.kinds:
            for id_, state in world.states.all(kind).items():
                store.put((kind, id_), state)
        for effect in world.effects:
            if isinstance(effect, core.effects):
                store.add_to_outbox(effect)
    found = dict(store.load_states())
    assert found["round", "r"] == world.round("r")
    assert found["ledger", ""] == world.states.get("ledger", "")
    journalled = [entry.effect for entry in store.outbox()]
    assert journalled == [each for each in world.effects if isinstance(each, core.effects)]
    store.close()


def test_invalid_setting_exits_with_the_variable_name(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("ROOST_KEEP_ROUNDS", "0")
    with pytest.raises(SystemExit):
        main()
    assert "ROOST_KEEP_ROUNDS" in capsys.readouterr().err
